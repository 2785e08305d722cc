/**
 * Starts an execution for a caller that is not its parent.
 *
 * If the start is a transaction of its own, its commit may also lease the job to a worker of this process
 * (`EagerStarts.ts`). That *eager run* gets its journal from the start, and hands its result to the caller. So neither
 * reads the store. In a user's transaction, the checks of a lease would cause conflicts, so the job always waits there.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import { attemptOf } from "../../stm/run/runTransaction.ts"
import type { Store } from "../../stm/store/Store.ts"
import * as Tx from "../../stm/Tx.ts"
import { type AddEagerly, eagerStartsOf } from "../jobs/worker/EagerStarts.ts"
import { type Entry, ofPayload, type Ref, type Stored } from "./stored/entries.ts"
import type { Executions, NewPayload, Suspension } from "./stored/Executions.ts"
import type { JobOptions } from "./stored/scheduling.ts"

/** What an eager run and its caller hand to each other. */
export class EagerRun {
  /** `undefined` if the run must read it, together with the signals from before the start. */
  readonly journal: Stored | undefined
  /** Set once the run has committed the execution's result. */
  result: Entry | undefined
  /** Opens when the run has ended in any way, or has lost its lease. */
  readonly ended: Latch.Latch = Latch.makeUnsafe()

  constructor(journal: Stored | undefined) {
    this.journal = journal
  }
}

/** What the handler of an execution's job gets. */
export interface JobValue extends Suspension {
  readonly eager?: EagerRun
}

/** Reads the entries that the current transaction has written for a start. So a run gets them as a replay does. */
const newJournal = Effect.fnUntraced(function* (executions: Executions, ref: Ref, { members }: NewPayload) {
  if (!(yield* executions.hasEmptyInbox(ref))) return undefined
  const start = [[...ref, "start", ""], (yield* executions.entry(ref, "start"))!] as const
  if (!members) return [start] satisfies Stored
  return [
    [[...ref, "awaited", ofPayload], (yield* executions.entry(ref, "awaited", ofPayload))!],
    start
  ] satisfies Stored
})

const startAlone = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  payload: NewPayload,
  add: AddEagerly<JobValue> | undefined
) {
  let run: EagerRun | undefined
  const handover = Effect.map(newJournal(executions, ref, payload), (journal) => {
    const eager = (run = new EagerRun(journal))
    return { value: { eager }, onEnd: () => eager.ended.openUnsafe() }
  })
  let isLeased = false
  const addJob = (options: JobOptions) =>
    Effect.map(add!({}, { id: ref[1], ...options }, handover), (it) => (isLeased = it))
  const isGuessed = yield* executions.assumeNew(ref)
  yield* executions.start(ref, payload, undefined, { isGuessed, addJob: add && addJob })
  return isLeased ? run : undefined
}, Tx.transact)

/** Starts an execution, unless it exists. Returns its run if that is eager. */
export const startExecution = (executions: Executions, ref: Ref, payload: NewPayload) =>
  Effect.withFiber((fiber): Effect.Effect<EagerRun | undefined, unknown, Store> =>
    attemptOf(fiber) === undefined
      ? eagerStartsOf<JobValue>(executions.queue(ref[0])).during((add) => startAlone(executions, ref, payload, add))
      : Effect.as(Tx.transact(executions.start(ref, payload)), undefined)
  )
