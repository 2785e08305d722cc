/**
 * Starts executions. If Weft makes the transaction, its commit may also lease the job to a worker of this process
 * (`EagerStarts.ts`). That *eager run* gets its journal from the start, and hands its result to the caller. So neither
 * reads the store.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type { StoreError } from "../../backend/StoreError.ts"
import { attemptOf, transact } from "../../stm/run/runTransaction.ts"
import { Store } from "../../stm/store/Store.ts"
import * as Tx from "../../stm/Tx.ts"
import { Leases } from "../jobs/operations/Leases.ts"
import { eagerStartsOf } from "../jobs/worker/EagerStarts.ts"
import { type Entry, type Key, ofPayload, type Ref, type Stored } from "./stored/entries.ts"
import type { AddJob, Executions, NewPayload, Suspension } from "./stored/Executions.ts"

/** What an eager run and its caller hand to each other. */
export class EagerRun {
  /** `undefined` if the run must read it, together with the signals from before the start. */
  journal: Stored | undefined
  /** Set once the run has committed the execution's result. */
  result: Entry | undefined
  /** Opens when the run has ended in any way, or has lost its lease. */
  readonly ended: Latch.Latch = Latch.makeUnsafe()
}

/** What the handler of an execution's job gets. */
export interface JobValue extends Suspension {
  readonly eager?: EagerRun
}

/** Like `Tx.transact`, for an outermost transaction whose starts may be eager. */
export const transactEagerly = <A, E>(
  body: Effect.Effect<A, E, Store | Tx.Transaction>
): Effect.Effect<A, E | StoreError, Store> => Effect.suspend(() => transact(body, Store, { participant: new Leases() }))

/** Reads the entries that the current transaction has written for a start. So a run gets them as a replay does. */
const newJournal = Effect.fnUntraced(function* (executions: Executions, ref: Ref, { isChild, payload }: Start) {
  if (!(yield* executions.hasEmptyInbox(ref))) return undefined
  const keys: Array<Key> = [[...ref, "start", ""]]
  if (isChild) keys.unshift([...ref, "parents", ""])
  if (payload.members) keys.unshift([...ref, "awaited", ofPayload])
  const journal: Array<Stored[number]> = []
  for (const key of keys) journal.push([key, (yield* executions.entry(ref, key[2], key[3]))!])
  return journal
})

interface Start {
  readonly payload: NewPayload
  readonly isChild: boolean
}

/** Runs `start`, whose job is leased if the current transaction can do that. Also returns the run then. */
export const startEagerly = Effect.fnUntraced(function* <A, E, R>(
  executions: Executions,
  ref: Ref,
  what: Start,
  start: (addJob: AddJob | undefined) => Effect.Effect<A, E, R>
) {
  const add = eagerStartsOf<JobValue>(executions.queue(ref[0])).adderIn(attemptOf(yield* Effect.fiber)!)
  const eager = new EagerRun()
  const handover = { value: { eager }, onEnd: () => eager.ended.openUnsafe() }
  let isLeased = false
  const result = yield* start(
    add && ((options) => Effect.map(add({}, { id: ref[1], ...options }, handover), (it) => (isLeased = it)))
  )
  if (isLeased) eager.journal = yield* newJournal(executions, ref, what)
  return { result, eager: isLeased ? eager : undefined }
})

const startAlone = Effect.fnUntraced(function* (executions: Executions, ref: Ref, payload: NewPayload) {
  const isGuessed = yield* executions.assumeNew(ref)
  const start = (addJob: AddJob | undefined) => executions.start(ref, payload, undefined, { isGuessed, addJob })
  return (yield* startEagerly(executions, ref, { payload, isChild: false }, start)).eager
}, transactEagerly)

/** Starts an execution for a caller that is not its parent, unless it exists. Returns its run if that is eager. */
export const startExecution = (executions: Executions, ref: Ref, payload: NewPayload) =>
  Effect.withFiber((fiber): Effect.Effect<EagerRun | undefined, unknown, Store> =>
    attemptOf(fiber) === undefined
      ? startAlone(executions, ref, payload)
      : Effect.as(Tx.transact(executions.start(ref, payload)), undefined)
  )
