/**
 * Deletes an execution that has ended, so that its key is free. Its children keep their keys.
 *
 * Only the execution's journal knows which children it has compensated. So before the journal is deleted, that fact
 * moves to the journal of each child that it owns (`Parents.orphan`). A new execution with the same key takes these
 * children over (`Executions.startChild`).
 */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import { childSignal, isFailure, isSameRef, labelOf, type Ref } from "./entries.ts"
import { type Executions, hasFailed, together } from "./Executions.ts"
import { Journal } from "./Journal.ts"
import { undoneWork } from "./reopen.ts"

/** The maximum number of children that one transaction marks as orphans. */
const maxOrphans = 200

const nameOf = ([workflow, id]: Ref) => `${id} of workflow ${JSON.stringify(workflow)}`

/**
 * Whether a parent has failed, and has no outcome of this child. That happens when the child's restart was refused
 * because its payload differs.
 */
const canStartAnew = Effect.fnUntraced(function* (executions: Executions, parent: Ref, child: Ref) {
  const { job } = yield* executions.find(parent)
  const owned = yield* executions.entry(parent, "owned", childSignal(child))
  const outcome = yield* executions.entry(parent, "signal", childSignal(child))
  return job !== undefined && hasFailed(job) && owned?.value.state === "stopped" && outcome === undefined
})

/** Refuses to remove a child that an ancestor may still start again, which needs the child's journal. */
const checkAncestors = Effect.fnUntraced(function* (executions: Executions, ref: Ref) {
  const seen = [ref]
  for (const child of seen)
    for (const parent of (yield* executions.parents(child)).all) {
      if (seen.some((it) => isSameRef(it, parent))) continue
      // Without this entry, the parent is gone. Another execution may have its key now.
      if ((yield* executions.entry(parent, "owned", childSignal(child))) === undefined) continue
      if (child === ref && (yield* canStartAnew(executions, parent, child))) continue
      if (!(yield* executions.results.has(parent)))
        return yield* invalidInput(
          `Execution ${nameOf(ref)} was not removed, because it belongs to execution ${nameOf(parent)}, which has not ended. Resume or interrupt that one, and wait for it to end`
        )
      seen.push(parent)
    }
})

interface Child {
  readonly child: Ref
  readonly isUndone: boolean
  /** The parent has deleted the child's outcome, or has never received one. */
  readonly isStopped: boolean
}

/**
 * Returns the children in the journal of an execution. A child is compensated either together with the whole execution,
 * or by its own compensation.
 */
const childrenOf = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref
): Effect.fn.Return<ReadonlyArray<Child>, StoreError, Store> {
  const journal = new Journal(yield* executions.journal.entries({ prefix: ref }))
  // Without `start`, an earlier removal was interrupted. It has marked all orphans already, and the rest of the journal
  // may lack compensations.
  if (!journal.has("start") || journal.all("owned").size === 0) return []
  const { orphan, owner } = journal.get("parents")?.value ?? {}
  const siblings = owner && !orphan ? yield* childrenOf(executions, owner) : []
  const isAllUndone = orphan?.isUndone ?? siblings.some(({ child, isUndone }) => isUndone && isSameRef(child, ref))
  const undone = undoneWork(journal)
  return [...journal.all("owned")].flatMap(([name, { value }]) => {
    if (!("child" in value)) return []
    const isCompensated = undone.has(labelOf("signal", name)) || undone.has(labelOf("owned", name))
    const isStopped = value.state === "stopped" && !journal.has("signal", name)
    return { child: value.child, isUndone: isAllUndone || isCompensated || value.isUndone === true, isStopped }
  })
})

const makeOrphan = Effect.fnUntraced(function* (executions: Executions, owner: Ref, it: Child) {
  const [parents, { result }] = yield* Effect.all([executions.parents(it.child), executions.find(it.child)], together)
  if (!isSameRef(parents.owner, owner)) return
  // An owner deletes the successful outcome of a child only after it has compensated that child.
  const isUndone = it.isUndone || (it.isStopped && result !== undefined && !isFailure(result))
  yield* executions.setParents(it.child, parents.all, owner, { isUndone })
})

/**
 * Marks a child as removed in its parents' journals, so that they may start it anew. Without this mark, they would
 * treat the child as expired, and refuse to start it.
 */
const markRemoved = Effect.fnUntraced(function* (executions: Executions, ref: Ref) {
  const name = childSignal(ref)
  for (const parent of (yield* executions.parents(ref)).all) {
    const entry = yield* executions.entry(parent, "owned", name)
    if (entry === undefined || entry.value.isRemoved) continue
    yield* executions.journal.set([...parent, "owned", name], { ...entry, value: { ...entry.value, isRemoved: true } })
  }
})

/** Returns the key of an execution in `ended`, and its children. `undefined` if there is no such execution. */
const findRemovable = Effect.fnUntraced(function* (executions: Executions, ref: Ref) {
  const [{ result }, start] = yield* Effect.all([executions.find(ref), executions.entry(ref, "start")], together)
  if (result !== undefined)
    return { key: [ref[0], result.at, ref[1]] as const, children: yield* childrenOf(executions, ref) }
  if (start === undefined) return undefined
  return yield* invalidInput(
    `Execution ${nameOf(ref)} has not ended, so it was not removed. Interrupt it, and wait for it to end`
  )
}, Tx.transact)

/** Returns `false` if there is no such execution. `schema` is that of its payload. */
export const removeExecution = Effect.fnUntraced(function* (executions: Executions, ref: Ref, schema?: Schema.Top) {
  const found = yield* findRemovable(executions, ref)
  if (found === undefined) return false
  // Between two transactions, another process may remove the execution, or a new parent may take it over.
  const orphan = Effect.fnUntraced(function* (children: ReadonlyArray<Child>) {
    yield* checkAncestors(executions, ref)
    if (yield* executions.ended.has(found.key))
      yield* Effect.forEach(children, (child) => makeOrphan(executions, ref, child), together)
  }, Tx.transact)
  yield* Effect.forEach(Arr.chunksOf(found.children, maxOrphans), orphan)
  const deleteSome = Effect.gen(function* () {
    yield* checkAncestors(executions, ref)
    if (yield* executions.ended.has(found.key)) yield* markRemoved(executions, ref)
    return yield* executions.deleteSome(found.key, schema)
  })
  while (yield* Tx.transact(deleteSome));
  return true
})
