/**
 * The rules of locks on the paths of a tree, such as `/reports/2026`: their modes, which of them conflict, and who is
 * granted first. Local locks, locks in a store and the model checker all use them.
 *
 * Weft uses multi-granularity locking (Gray, Lorie, Putzolu, Traiger 1976, "Granularity of locks and degrees of
 * consistency"). To read a sub-tree, a request needs S on its root and IS on the ancestors. To write one, it needs X
 * and IX. Several modes at one node are *combined*, not ranked: S and IX give SIX. So a request that reads /a and
 * writes /a/b keeps other readers of /a out.
 *
 * A request queues one ticket at each of these nodes. The request is granted when no earlier conflicting ticket is left
 * at any of its nodes. In one process it watches only the latest such ticket, and checks again when that ticket is
 * removed. So a release wakes few requests. `TicketsAhead.ts` says how a request waits in a store.
 */

/** 0 IS, 1 IX, 2 S, 3 SIX, 4 X. */
export type Mode = 0 | 1 | 2 | 3 | 4

/** Intends to read below this node. */
export const IS: Mode = 0
/** Intends to write below this node. */
export const IX: Mode = 1
/** Reads the whole sub-tree. */
export const S: Mode = 2
/** Reads the whole sub-tree and intends to write below. */
export const SIX: Mode = 3
/** Writes the whole sub-tree. */
export const X: Mode = 4

export const modes: ReadonlyArray<Mode> = [IS, IX, S, SIX, X]
export const modeNames = ["IS", "IX", "S", "SIX", "X"] as const

/** What a user has asked for at a node with this mode. `undefined` for a mode that only marks a lock further down. */
export const claimOf = (mode: string): "read" | "write" | undefined =>
  mode === "X" ? "write" : mode === "S" || mode === "SIX" ? "read" : undefined

/** The modes that conflict with each mode. */
export const conflictingModes: ReadonlyArray<ReadonlyArray<Mode>> = [
  [X],
  [S, SIX, X],
  [IX, SIX, X],
  [IX, S, SIX, X],
  [IS, IX, S, SIX, X]
]

/**
 * The conflicting modes as runs of adjacent modes, each with its first and last mode. Tickets are stored in the order
 * of their modes, so a check reads one or two ranges instead of up to five.
 */
export const conflictingModeRuns: ReadonlyArray<ReadonlyArray<readonly [Mode, Mode]>> = conflictingModes.map(
  (excluded) => {
    const starts = excluded.filter((mode, i) => i === 0 || excluded[i - 1] !== mode - 1)
    const ends = excluded.filter((mode, i) => i === excluded.length - 1 || excluded[i + 1] !== mode + 1)
    return starts.map((start, i) => [start, ends[i]!] as const)
  }
)

/** Returns whether two requests can hold these modes at one node. */
export const compatible = (a: Mode, b: Mode): boolean => !conflictingModes[a]!.includes(b)

const combinations: ReadonlyArray<ReadonlyArray<Mode>> = [
  [IS, IX, S, SIX, X],
  [IX, IX, SIX, SIX, X],
  [S, SIX, S, SIX, X],
  [SIX, SIX, SIX, SIX, X],
  [X, X, X, X, X]
]

/** Returns the weakest mode that includes both. */
export const combine = (a: Mode, b: Mode): Mode => combinations[a]![b]!

/** Returns whether `a` includes everything that `b` allows. */
export const covers = (a: Mode, b: Mode): boolean => combine(a, b) === a

/** Returns whether two requests can't hold their locks at the same time. */
export const conflict = (a: ReadonlyArray<NodeMode>, b: ReadonlyArray<NodeMode>): boolean =>
  a.some(({ mode, node }) => b.some((other) => other.node === node && !compatible(mode, other.mode)))

/** A node of a request, with its mode. */
export interface NodeMode<Node = string> {
  readonly node: Node
  readonly mode: Mode
}

/** The nodes of a path, from the root of the tree to the path itself. Never empty. */
export type NodePath<Node = string> = ReadonlyArray<Node>

/**
 * Returns the nodes of a request, with their modes: S or X for its paths, and IS or IX for their ancestors. Ancestors
 * come first. Cost: O(depth x paths).
 */
export const expand = <Node>(
  read: ReadonlyArray<NodePath<Node>>,
  write: ReadonlyArray<NodePath<Node>>
): ReadonlyArray<NodeMode<Node>> => {
  if (read.length + write.length === 1) {
    const single = read.length === 1 ? read[0]! : write[0]!
    const [ancestorMode, at] = read.length === 1 ? [IS, S] : [IX, X]
    const last = single.length - 1
    return single.map((node, i) => ({ node, mode: i === last ? at : ancestorMode }))
  }
  const wanted = new Map<Node, Mode>()
  const add = (path: NodePath<Node>, ancestorMode: Mode, at: Mode): void => {
    const last = path.length - 1
    for (let i = 0; i <= last; i++) {
      const node = path[i]!
      const mode = i === last ? at : ancestorMode
      const old = wanted.get(node)
      wanted.set(node, old === undefined ? mode : combine(old, mode))
    }
  }
  for (const path of read) add(path, IS, S)
  for (const path of write) add(path, IX, X)
  return Array.from(wanted, ([node, mode]) => ({ node, mode }))
}

/** Orders the tickets: a number locally, an encoded version in a store. Compare with `<`. */
export type Stamp = number | string

/** Reads the tickets of a tree. */
export interface Tickets<Node, St extends Stamp> {
  /** Returns the greatest stamp below `before` among the tickets of a node in a mode. */
  readonly nearest: (node: Node, mode: Mode, before: St) => St | undefined
}

/**
 * Returns the latest earlier conflicting ticket, or `undefined` if the request is granted. A granted request stays
 * granted.
 */
export const latestBlocker = <Node, St extends Stamp>(
  tickets: Tickets<Node, St>,
  nodes: ReadonlyArray<NodeMode<Node>>,
  stamp: St
): St | undefined => {
  let latest: St | undefined
  for (const { mode, node } of nodes) {
    for (const other of conflictingModes[mode]!) {
      const found = tickets.nearest(node, other, stamp)
      if (found !== undefined && (latest === undefined || found > latest)) latest = found
    }
  }
  return latest
}

/** Returns the nodes at which `target` needs a stronger mode than `base` holds, with the combined mode. */
export const strengthened = <Node>(
  base: ReadonlyArray<NodeMode<Node>>,
  target: ReadonlyArray<NodeMode<Node>>
): ReadonlyArray<NodeMode<Node>> => {
  const held = new Map(base.map(({ mode, node }) => [node, mode]))
  const more: Array<NodeMode<Node>> = []
  for (const { mode, node } of target) {
    const old = held.get(node)
    const both = old === undefined ? mode : combine(old, mode)
    if (both !== old) more.push({ node, mode: both })
  }
  return more
}

/**
 * Returns the nodes of `target` that the held lock `base` doesn't cover. A lock also covers the nodes below its own: X
 * for reading and writing, S and SIX for reading. If the result is empty, every request that conflicts with `target`
 * also conflicts with `base`.
 */
export const uncovered = (base: ReadonlyArray<NodeMode>, target: ReadonlyArray<NodeMode>): ReadonlyArray<NodeMode> =>
  target.filter(({ mode, node }) => {
    let granted: Mode | undefined
    for (const held of base) {
      const allowed = held.node === node ? held.mode : modeBelow[held.mode]
      // The key of a node begins with the keys of its ancestors. Comparing them is slow for a deep path, so it comes last.
      if (allowed === undefined || !node.startsWith(held.node)) continue
      granted = granted === undefined ? allowed : combine(granted, allowed)
    }
    return granted === undefined || !covers(granted, mode)
  })

/** What each mode allows at every node below. */
const modeBelow: ReadonlyArray<Mode | undefined> = [undefined, undefined, S, S, X]

/**
 * Returns whether `other` blocks an upgrade. An upgrade gives a held request the stronger modes `changed`, but keeps
 * the request's old stamp `base`.
 * - A conflicting request with an earlier stamp blocks the upgrade even while that request waits. Requests look only at
 *   earlier tickets, so it would not see the stronger ticket, and could be granted as well.
 * - A conflicting request with a later stamp blocks the upgrade only if it is granted. If it still waits, it will see
 *   the stronger ticket.
 */
export const blocksUpgrade = <Node, St extends Stamp>(
  base: St,
  changed: ReadonlyArray<NodeMode<Node>>,
  other: { readonly stamp: St; readonly granted: boolean; readonly modeOf: (node: Node) => Mode | undefined }
): boolean => {
  if (other.stamp > base && !other.granted) return false
  return changed.some(({ mode, node }) => {
    const otherMode = other.modeOf(node)
    return otherMode !== undefined && !compatible(mode, otherMode)
  })
}

/** Returns a cycle through `start`, or `undefined`. Visits each node once. */
export const cycleThrough = <N>(start: N, next: (node: N) => Iterable<N>): ReadonlyArray<N> | undefined => {
  const seen = new Set<N>()
  const visit = (node: N) => ({ node, rest: next(node)[Symbol.iterator]() })
  // The search uses a loop with its own stack. Recursion through 10,000 requests would overflow the call stack.
  const path = [visit(start)]
  for (let last = path[0]; last !== undefined; last = path.at(-1)) {
    const { done, value } = last.rest.next()
    if (done === true) path.pop()
    else if (value === start) return path.map(({ node }) => node)
    else if (!seen.has(value)) {
      seen.add(value)
      path.push(visit(value))
    }
  }
  return undefined
}
