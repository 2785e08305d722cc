/** The code of a random workflow as data, and the story of its kills and deploys. Times are milliseconds. */

export type Block = ReadonlyArray<Node>

/** The kinds that have a name. A `race` is durable, and a `transaction` may start a child. */
const namedKinds = ["step", "transaction", "sleep", "signal", "child", "race"] as const

export type Kind =
  | (typeof namedKinds)[number]
  // Parallel branches. The first to end wins a `raceFirst`. In an `abort`, the first branch fails at its end.
  | ("all" | "raceFirst" | "abort")
  // A body and a handler. The body of a `catch` fails at its end. The handler of `undo` is a compensation.
  | ("ensuring" | "onError" | "catch" | "undo")
  | ("added" | "removed" | "bug")

export interface Node {
  /** Stands for the effect in the world. A rename keeps it. */
  readonly id: number
  readonly kind: Kind
  readonly blocks: ReadonlyArray<Block>
  readonly name?: string
  /** The length of a step or a sleep, or when a signal comes. */
  readonly millis?: number
  /** How many of a step's three attempts fail. For `onError`, whether its body fails. */
  readonly failures?: number
  /** A step with the annotation `Nondeterministic`. It skips each node that is `optional` in every second start. */
  readonly varies?: true
  readonly optional?: true
  /** A sleep is in the journal even inside a step. */
  readonly isStored?: true
  /** A child is not awaited. */
  readonly start?: "discard" | "detached"
  /** What a marker names. */
  readonly names?: ReadonlyArray<string>
  /** The node is behind `patched`, which has these nodes in `before`. If it `was` another, that is in the `else`. */
  readonly before?: Block
  readonly was?: string
}

export interface Code {
  readonly body: Block
  /** The function ends with a typed error, and so compensates. */
  readonly fails: boolean
}

/** The worker ends this long after its code has come to a node, or has passed it. Only a `stop` runs its finalizers. */
export interface Point {
  readonly node: number
  readonly on: "enters" | "returns"
  readonly delay: number
  readonly how: "kill" | "stop"
}

/** A place between two nodes: the id of the node around it (0 for the function), a block of that, and an index. */
export type Gap = readonly [parent: number, block: number, index: number]

export type Edit =
  | { readonly kind: "none" }
  | { readonly kind: "rename" | "remove"; readonly node: number }
  | { readonly kind: "insert"; readonly added: Node; readonly to: Gap; readonly isPatch: boolean }
  | { readonly kind: "move"; readonly node: number; readonly to: Gap }
  | { readonly kind: "bug"; readonly to: Gap }

export interface Story {
  /** Decides the order of the fibers. */
  readonly seed: number
  readonly code: Code
  /** After each of these, the same code starts again. */
  readonly restarts: ReadonlyArray<Point>
  readonly deploy: Point
  readonly edit: Edit
  /** Whether the deploy has the right marker, or else what the operator does about a stall. */
  readonly cure: "marked" | "marker" | "rollback" | "gone" | "renamed"
  /** One more restart, after the deploy. */
  readonly later?: Point
}

export const is = (node: Node, ...kinds: ReadonlyArray<Kind>): boolean => kinds.includes(node.kind)
export const isNamed = (node: Node): boolean => is(node, ...namedKinds)
export const isRace = (node: Node): boolean => is(node, "race", "raceFirst", "abort")

/** A node, and the nodes around it with the block and the index that lead to it, the outermost first. */
export interface Site {
  readonly node: Node
  readonly path: ReadonlyArray<{ readonly parent: Node | undefined; readonly block: number; readonly index: number }>
}

export const sitesIn = (nodes: Block, outer: Site["path"] = [], parent?: Node, block = 0): ReadonlyArray<Site> =>
  nodes.flatMap((node, index) => {
    const path = [...outer, { parent, block, index }]
    return [{ node, path }, ...node.blocks.flatMap((inner, i) => sitesIn(inner, path, node, i))]
  })

export const nodesIn = (nodes: Block): Block => sitesIn(nodes).map(({ node }) => node)

export const parentsOf = ({ path }: Pick<Site, "path">, ...kinds: ReadonlyArray<Kind>): Block =>
  path.flatMap(({ parent }) => (parent !== undefined && is(parent, ...kinds) ? parent : []))

/** Returns the innermost node of these kinds in whose handler a site is. */
export const handlerOf = ({ path }: Pick<Site, "path">, ...kinds: ReadonlyArray<Kind>): Node | undefined =>
  path.findLast(({ block, parent }) => block === 1 && is(parent!, ...kinds))?.parent

/** Whether the code comes to `later` only after `site`. A compensation comes after the whole function. */
export const isBefore = (site: Site, later: Site): boolean => {
  if (handlerOf(site, "undo") !== handlerOf(later, "undo")) return handlerOf(site, "undo") === undefined
  for (const [depth, { block, index, parent }] of site.path.entries()) {
    const other = later.path[depth]
    if (other === undefined) return false
    if (block !== other.block) return block < other.block && is(parent!, "ensuring", "onError", "catch")
    if (index !== other.index) return index < other.index
  }
  return false
}

const linesOf = ({ before, blocks, id, kind, ...rest }: Node): ReadonlyArray<string> => [
  `${kind}#${id} ${JSON.stringify({ ...rest, before: before?.map(({ name }) => name) })}`,
  ...blocks.flatMap((block) => block.flatMap(linesOf).map((line, i) => `${i === 0 ? "- " : "  "}${line}`))
]

export const print = ({ code, ...rest }: Story): string =>
  [...code.body.flatMap(linesOf), code.fails ? "fails" : "succeeds", JSON.stringify(rest)]
    .join("\n")
    .replaceAll('"', "")
