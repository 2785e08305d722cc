/**
 * Breaks cycles of executions that wait for each other, as children or for open keys. An execution is *blocked* if it
 * waits for its key, or is suspended on children without a sleep or an item that would wake it. It is in a deadlock if
 * all that it waits for is blocked, and so on: a knot in the wait-for graph (Holt 1972, "Some Deadlock Properties of
 * Computer Systems").
 *
 * Only a suspension can close a cycle, so its transaction checks. Two suspensions read each other's jobs, and so can't
 * both miss it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { childOf, childSignal, isSameRef, isWork, labelOf, type Ref } from "./entries.ts"
import { type Executions, suspendedOn, waitsForKey } from "./Executions.ts"
import { maxWaitsFor } from "./timeline.ts"

/** An execution, and those that it waits for. With a `key`, these hold that key. Otherwise they are its children. */
interface Node {
  readonly ref: Ref
  readonly blockers: ReadonlyArray<Ref>
  readonly key?: string
}

/** Returns the node of an execution. It has no blockers unless the execution is blocked. */
const nodeOf = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref
): Effect.fn.Return<Node, StoreError, Store> {
  const job = Option.getOrUndefined(yield* executions.queue(ref[0]).get(ref[1]))
  const key = waitsForKey(job) ? (yield* executions.entry(ref, "start"))?.scheduling?.open?.key : undefined
  if (key !== undefined) {
    const front = yield* executions.places.front([ref[0], key])
    return { ref, key, blockers: front.map(([, { id }]) => [ref[0], id]) }
  }
  const labels = suspendedOn(job) ?? []
  const own = labels.filter((label) => label.startsWith(labelOf("signal", "")) && isWork(label))
  const children = own.map(childOf).filter((child) => child !== undefined)
  // A full list may omit a sleep. 8.64e15 is the latest time that a `Date` can have.
  const maySleep = labels.length >= maxWaitsFor && job!.readyMillis <= 8.64e15
  return { ref, blockers: maySleep || children.length < own.length ? [] : children }
})

/** Returns a cycle that this execution waits for, if nothing that it waits for can continue. */
const findCycle = Effect.fnUntraced(function* (executions: Executions, first: Ref) {
  const [nodes, pending] = [new Map<string, Node>(), [first]]
  for (let ref = pending.pop(); ref !== undefined; ref = pending.pop()) {
    if (nodes.has(childSignal(ref))) continue
    const node = yield* nodeOf(executions, ref)
    if (node.blockers.length === 0) return undefined
    nodes.set(childSignal(ref), node)
    pending.push(...node.blockers)
  }
  const path: Array<Node> = []
  let node = nodes.get(childSignal(first))!
  for (; !path.includes(node); node = nodes.get(childSignal(node.blockers[0]!))!) path.push(node)
  return path.slice(path.indexOf(node))
})

/** The cycle begins with the child, and ends with its parent. A job truncates a long message in the middle. */
const messageOf = (cycle: ReadonlyArray<Node>): string => {
  const nameOf = ([workflow, id]: Ref) => `execution ${id} of ${JSON.stringify(workflow)}`
  const keys = cycle.flatMap(({ key }) => (key === undefined ? [] : JSON.stringify(key)))
  const links = cycle.map(({ blockers, key }) =>
    key === undefined ? `its child ${JSON.stringify(blockers[0]![0])}` : nameOf(blockers[0]!)
  )
  const over = keys.length === 0 ? "" : ` over the open key${keys.length === 1 ? "" : "s"} ${keys.join(", ")}`
  return `A deadlock${over}: ${nameOf(cycle[0]!.ref)} waits for ${links.slice(0, -1).join(", which waits for ")}, which waits for it. Interrupt the parent, and start such a child with { discard: true }`
}

/**
 * Call this in the transaction that suspends an execution. If that closes a cycle, one parent gets a defect from its
 * child. If that child waits for its key, and only that parent needs it, it ends with the defect, and never runs.
 */
export const breakDeadlock = Effect.fnUntraced(function* (executions: Executions, ref: Ref) {
  const found = yield* findCycle(executions, ref)
  if (found === undefined) return
  const index = found.findIndex(({ key }) => key !== undefined)
  const cycle = [...found.slice(index), ...found.slice(0, index)]
  const [child, parent] = [cycle[0]!, cycle.at(-1)!.ref]
  const outcome = { cause: [{ defect: { name: "WorkflowDeadlock", message: messageOf(cycle) } }] }
  const { all, owner } = yield* executions.parents(child.ref)
  yield* child.key !== undefined && all.length === 1 && isSameRef(owner, parent)
    ? executions.end(child.ref, outcome, "defect", (yield* executions.entry(child.ref, "start"))!)
    : executions.signal(parent, childSignal(child.ref), outcome)
})
