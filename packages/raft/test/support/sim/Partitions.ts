/**
 * Creates partitions of a simulated network in various shapes. A partition blocks messages between some pairs of nodes, in
 * one direction or both.
 *
 * These shapes have broken real systems. In a ring, each node reaches other nodes than its neighbours do. In a bridge, one
 * node reaches two halves that can't reach each other (Jepsen's "majorities ring" and "bridge").
 */
import type { SeededRandom } from "./Random.ts"
import type { FaultKind } from "./Tally.ts"

/** The methods of a network that a partition uses. Nodes are numbers. */
export interface Blockable {
  block(from: number, to: number): void
  unblock(from: number, to: number): void
}

/** An active partition. */
export interface Partition {
  readonly kind: FaultKind
  /** The blocked directions, for the trace. */
  readonly description: string
  readonly heal: () => void
}

type Directions = Array<readonly [from: number, to: number]>

const blockAll = (network: Blockable, kind: FaultKind, description: string, directions: Directions): Partition => {
  for (const [from, to] of directions) network.block(from, to)
  return {
    kind,
    description,
    heal: () => {
      for (const [from, to] of directions) network.unblock(from, to)
    }
  }
}

/** All directions between two groups, both ways. */
const bothWays = (left: ReadonlyArray<number>, right: ReadonlyArray<number>): Directions =>
  left.flatMap((a) => right.flatMap((b) => [[a, b] as const, [b, a] as const]))

/** Isolates one node from the others, both ways. */
export const isolate = (network: Blockable, nodes: ReadonlyArray<number>, victim: number): Partition =>
  blockAll(
    network,
    "partitionIsolate",
    `n${victim} | rest`,
    bothWays(
      [victim],
      nodes.filter((p) => p !== victim)
    )
  )

/** Splits the nodes into two random groups that cannot reach each other. */
export const split = (network: Blockable, nodes: ReadonlyArray<number>, random: SeededRandom): Partition => {
  const order = random.shuffle([...nodes])
  const size = random.between(1, order.length - 1)
  const [left, right] = [order.slice(0, size), order.slice(size)]
  return blockAll(network, "partitionSplit", `${left.join(",")} | ${right.join(",")}`, bothWays(left, right))
}

/** One node cannot send to some of the others, or cannot receive from them. */
export const oneWay = (
  network: Blockable,
  nodes: ReadonlyArray<number>,
  random: SeededRandom,
  victim: number
): Partition => {
  const others = nodes.filter((p) => p !== victim)
  const some = others.filter(() => random.chance(0.8))
  const affected = some.length === 0 ? others : some
  return random.chance(0.5)
    ? blockAll(
        network,
        "partitionOneWay",
        `n${victim} is not heard by ${affected}`,
        affected.map((p) => [victim, p] as const)
      )
    : blockAll(
        network,
        "partitionOneWay",
        `n${victim} does not hear ${affected}`,
        affected.map((p) => [p, victim] as const)
      )
}

/** Each node can reach only its two neighbours in a random circle. */
export const ring = (network: Blockable, nodes: ReadonlyArray<number>, random: SeededRandom): Partition => {
  const order = random.shuffle([...nodes])
  const n = order.length
  const directions: Directions = []
  for (let i = 0; i < n; i++) {
    for (let j = i + 1; j < n; j++) {
      const apart = Math.min(j - i, n - (j - i))
      if (apart > 1) directions.push(...bothWays([order[i] as number], [order[j] as number]))
    }
  }
  return blockAll(network, "partitionRing", `ring ${order.join("-")}`, directions)
}

/** Two halves that can both reach one shared node, but not each other. */
export const bridge = (network: Blockable, nodes: ReadonlyArray<number>, random: SeededRandom): Partition => {
  const order = random.shuffle([...nodes])
  const middle = order.pop() as number
  const half = order.length >> 1
  const [left, right] = [order.slice(0, half), order.slice(half)]
  return blockAll(
    network,
    "partitionBridge",
    `${left.join(",")} | n${middle} | ${right.join(",")}`,
    bothWays(left, right)
  )
}

/**
 * Separates the nodes that vote only in the old configuration from all others. If membership changes are faulty, each
 * side can elect a leader. `undefined` if no node leaves.
 */
export const splitOldVoters = (
  network: Blockable,
  old: ReadonlyArray<number>,
  others: ReadonlyArray<number>
): Partition | undefined =>
  old.length === 0 || others.length === 0
    ? undefined
    : blockAll(network, "partitionAlongChange", `${old.join(",")} | ${others.join(",")}`, bothWays(old, others))
