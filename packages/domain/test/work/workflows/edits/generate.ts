/** Makes the story of a seed (`Code.ts`), and smaller stories for the report of a fault. */
import { Prng } from "../../../../testing/Prng.ts"
import {
  type Block,
  type Code,
  type Edit,
  type Gap,
  handlerOf,
  is,
  isNamed,
  type Kind,
  type Node,
  nodesIn,
  parentsOf,
  type Point,
  type Site,
  sitesIn,
  type Story
} from "./Code.ts"
import { hasMarker, replace } from "./edit.ts"

const leaves = ["step", "step", "step", "transaction", "transaction", "sleep", "sleep", "signal", "child"] as const
const composites = [
  "step",
  "step",
  "step",
  "all",
  "race",
  "raceFirst",
  "abort",
  "ensuring",
  "onError",
  "catch"
] as const

/** Weft refuses a compensation inside a step. `varies`: the innermost step is annotated. */
interface Where {
  readonly depth: number
  readonly mayUndo: boolean
  readonly varies: boolean
}

class Generator {
  private readonly random: Prng
  private count = 0

  constructor(random: Prng) {
    this.random = random
  }

  private make(kind: Kind, rest: (id: number) => Partial<Node>): Node {
    const node: Node = { id: ++this.count, kind, blocks: [] }
    return { ...node, ...(isNamed(node) && { name: `${kind}${node.id}` }), ...rest(node.id) }
  }

  private child(starts: ReadonlyArray<Node["start"]>): Node {
    const start = this.random.pick(starts)
    return this.make("child", () => ({ millis: this.random.pick([0, 2_000]), ...(start && { start }) }))
  }

  leaf(kind: Kind = this.random.pick(leaves)): Node {
    const { random } = this
    if (kind === "child") return this.child([undefined, undefined, "discard", "detached"])
    return this.make(kind, () => {
      if (kind === "signal") return { millis: random.pick([0, 1_500, 4_000, 9_000]) }
      if (kind === "sleep")
        return { millis: random.pick([200, 1_500, 4_000]), ...(random.chance(0.5) && { isStored: true }) }
      if (kind === "transaction" && random.chance(0.15)) return { blocks: [[this.child(["discard", "detached"])]] }
      return { millis: random.pick([0, 0, 50, 700]), ...(random.chance(0.2) && { failures: random.between(1, 3) }) }
    })
  }

  block(where: Where, length = this.random.between(1, 2)): Block {
    return Array.from({ length }, () => ({
      ...this.node(where),
      ...(where.varies && this.random.chance(0.4) && { optional: true })
    }))
  }

  private node(outer: Where): Node {
    const [{ random }, where] = [this, { ...outer, depth: outer.depth + 1 }]
    const handler = () => this.block({ ...where, depth: where.depth + 1, mayUndo: false })
    if (outer.mayUndo && random.chance(0.15))
      return this.make("undo", () => ({ blocks: [[this.leaf(random.pick(["step", "transaction"]))], handler()] }))
    if (!random.chance([0.45, 0.35, 0.2][outer.depth] ?? 0)) return this.leaf()
    const kind = random.pick(composites)
    return this.make(kind, () => {
      if (kind === "ensuring" || kind === "onError")
        return { blocks: [this.block(where), handler()], failures: random.below(2) }
      if (kind !== "step") return { blocks: [this.block(where), this.block(where)] }
      const varies = random.chance(0.3)
      const block = this.block({ ...where, mayUndo: false, varies }, random.between(1, 3))
      // A wait for a signal restarts the step.
      const blocks = [varies ? [...block, this.leaf("signal"), this.leaf("step")] : block]
      return { blocks, millis: random.pick([0, 50]), ...(varies && { varies }) }
    })
  }
}

/** The inside of a transaction is one commit, and a compensation stays directly around its step. */
const isOpen = (parent: Node | undefined, block: number): boolean =>
  parent === undefined || !(is(parent, "transaction") || (is(parent, "undo") && block === 0))

const gapsIn = (body: Block, accepts: (site: Site) => boolean = () => true): ReadonlyArray<Gap> =>
  sitesIn(body)
    .filter(accepts)
    .flatMap(({ path }) => {
      const { block, index, parent } = path.at(-1)!
      return isOpen(parent, block) ? [0, 1].map((i): Gap => [parent?.id ?? 0, block, index + i]) : []
    })

const editOf = (random: Prng, generator: Generator, { body }: Code): Edit => {
  const kind = random.pick(["none", "none", "rename", "rename", "insert", "insert", "remove", "move", "bug"] as const)
  const sites = sitesIn(body)
  if (kind === "none") return { kind }
  if (kind === "bug") return { kind, to: random.pick(gapsIn(body)) }
  if (kind === "insert")
    return { kind, added: generator.leaf(), to: random.pick(gapsIn(body)), isPatch: random.chance(0.5) }
  if (kind === "rename") {
    const named = sites.filter((it) => isNamed(it.node) && parentsOf(it, "transaction").length === 0)
    return { kind, node: random.pick(named).node.id }
  }
  const { node, path } = random.pick(sites.filter((it) => isOpen(it.path.at(-1)!.parent, it.path.at(-1)!.block)))
  if (kind === "remove") return { kind, node: node.id }
  const inside = nodesIn(node.blocks.flat())
  const staysNear = inside.concat(node).some((it) => is(it, "undo") || it.optional) || random.chance(0.6)
  const isBeside = (it: Site) => ["parent", "block"].every((key) => at(it.path, key) === at(path, key))
  const fits = (it: Site) => handlerOf(it, "undo") === handlerOf({ path }, "undo") && !inside.includes(it.node)
  return { kind, node: node.id, to: random.pick(gapsIn(body, staysNear ? isBeside : fits)) }
}

const at = (path: Site["path"], key: string): unknown => Reflect.get(path.at(-1)!, key)

export const storyOf = (seed: number): Story => {
  const random = new Prng(seed)
  const generator = new Generator(random)
  const main = generator.block({ depth: 0, mayUndo: true, varies: false }, random.between(2, 4))
  // Most executions have work left at the deploy, at which they could stall.
  const body = [...main, ...(random.chance(0.8) ? [generator.leaf("sleep"), generator.leaf("step")] : [])]
  const code = { body, fails: random.chance(nodesIn(body).some((node) => is(node, "undo")) ? 0.5 : 0.1) }
  const edit = editOf(random, generator, code)
  const nodes = sitesIn(body.slice(0, main.length + 1)).filter(
    (it) => isNamed(it.node) && (code.fails || !handlerOf(it, "undo"))
  )
  // The later of two draws, so that most deploys find some work done. A commit takes 2 ms.
  const point = (): Point => ({
    node: Math.max(random.pick(nodes).node.id, random.pick(nodes).node.id),
    on: random.pick(["enters", "enters", "returns"]),
    delay: random.pick([random.below(16) / 2, random.below(16) / 2, 30, 150]),
    how: random.pick(["kill", "kill", "stop"])
  })
  const points = Array.from({ length: random.pick([1, 1, 2, 3]) }, point).sort((a, b) => a.node - b.node)
  const cures: ReadonlyArray<Story["cure"]> = [
    ...(["rollback", "gone"] as const),
    ...(hasMarker(code, edit) ? (["marked", "marker"] as const) : []),
    ...(edit.kind === "rename" ? (["renamed", "renamed"] as const) : [])
  ]
  const [restarts, deploy] = [points.slice(0, -1), points.at(-1)!]
  return { seed, code, restarts, deploy, edit, cure: random.pick(cures), ...(random.chance(0.3) && { later: point() }) }
}

function* smallerNodes(node: Node): Iterable<Block> {
  yield []
  if (!is(node, "transaction")) yield* node.blocks.map((block) => block.filter(({ optional }) => !optional))
  const { failures, ...plain } = node
  if (failures) yield [plain]
}

export function* smallerStories(story: Story): Iterable<Story> {
  const { code, edit, restarts } = story
  const { later, ...once } = story
  if (later !== undefined) yield once
  for (const i of restarts.keys()) yield { ...story, restarts: restarts.toSpliced(i, 1) }
  if (edit.kind !== "none") yield { ...story, edit: { kind: "none" } }
  if (code.fails) yield { ...story, code: { ...code, fails: false } }
  const needed = ["node" in edit ? edit.node : 0, "to" in edit ? edit.to[0] : 0].filter((id) => id !== 0)
  for (const { node, path } of sitesIn(code.body))
    for (const smaller of smallerNodes(node)) {
      const body = replace(code.body, node.id, () => smaller)
      const { block, index, parent } = path.at(-1)!
      if (!needed.every((id) => nodesIn(body).some((it) => it.id === id))) continue
      const shifts = "to" in edit && edit.to[0] === (parent?.id ?? 0) && edit.to[1] === block && edit.to[2] > index
      const to = shifts && { to: [edit.to[0], block, edit.to[2] + smaller.length - 1] as const }
      yield { ...story, code: { ...code, body }, edit: { ...edit, ...to } }
    }
}
