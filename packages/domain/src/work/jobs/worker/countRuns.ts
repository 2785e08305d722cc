/** Counts the runs of a job queue for the reports of this process. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDecided } from "../stored/JobCells.ts"
import { type HeldJob, observedOf } from "./ActiveJob.ts"
import type { OnEnd } from "./observeRun.ts"

type Queue = Pick<Collection<unknown>, "name" | "store">

/**
 * Returns the callback that counts each ended run: whether it has failed, how long its job waited, and how long it
 * took.
 */
export const countRun =
  ({ name, store }: Queue): OnEnd =>
  (context, run, millis, cause) => {
    const tally = Context.getOrUndefined(context, store)?.engine.reporter?.breakdown("queue", name, run.name)
    tally?.call(cause)
    tally?.waited(run.waitedMillis)
    tally?.time(millis)
  }

/** A client of a server has no store to report to. So the server counts its run, when the end of that run has committed. */
export const countRunOfClient = (queue: Queue, tx: TxView, job: HeldJob, exit: Exit.Exit<unknown, unknown>): void => {
  const cause = Exit.isFailure(exit) ? exit.cause : undefined
  if (cause !== undefined && (Cause.hasInterruptsOnly(cause) || isDecided(job.metadata))) return
  const millis = tx.nowMillis() - job.started
  tx.onCommit({
    effect: Effect.map(Effect.context<never>(), (context) => countRun(queue)(context, observedOf(job), millis, cause))
  })
}
