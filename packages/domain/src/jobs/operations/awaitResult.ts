/** Waits for the result of a job. It reads only the job's own cell, so other jobs don't wake it. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import { undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { retry, type TxView } from "../../transaction/run/TxView.ts"
import { isDone } from "../stored/JobCells.ts"
import type { JobQueue } from "./JobQueue.ts"
import { decodeJob } from "../stored/JobValue.ts"
import { invalidJobInput } from "../stored/newJob.ts"
import type { ResultCodec } from "../stored/reportCodec.ts"
import { NoJobResult } from "../types/NoJobResult.ts"

const gone =
  "does not exist. It may have been removed, or have completed. To keep results, give `add` the option `keepResult`, or the queue `keepCompleted`"

const resultOf = <A, B>(
  { cells, ids }: JobQueue<A>,
  tx: TxView,
  codec: ResultCodec<B> | undefined,
  id: string
): Result.Result<B, NoJobResult> => {
  const key = ids.encode(cells.jobs, id)
  const stored = tx.get(key)
  const record = stored && decodeJob(stored).record
  const job = `job ${JSON.stringify(id)} of ${JSON.stringify(cells.name)}`
  const none = (state: NoJobResult["state"], what: string) =>
    Result.fail(new NoJobResult({ id, state, message: `The ${job} ${what}` }))
  if (record === undefined || (record.state === "used" && record.finished === undefined)) return none("gone", gone)
  if (record.schedule !== undefined) throw invalidJobInput(`The ${job} is a schedule, which has no result`)
  if (!isDone(record)) {
    // A transaction that waits commits nothing. If this transaction has added the job itself, no worker could ever see
    // that job, and the wait would never end.
    if (!tx.hasWritten(key)) throw retry
    throw invalidJobInput(`The ${job} cannot start before this transaction has committed. Wait for it afterwards`)
  }
  if (record.state === "dead") return none("dead", `is dead. \`retry\` starts it again. ${record.failure}`)
  if (record.state === "cancelled") return none("cancelled", "was cancelled")
  // The cast is right: without a Schema for results, their type is `unknown`.
  if (codec === undefined || (codec.isUntyped && record.result === undefined)) return Result.succeed(undefined as B)
  const message = `The ${job} has completed, but its worker stored no result. Give all processes the option \`result\``
  return Result.succeed(Option.getOrThrowWith(codec.decode(id, record), () => undecodable(message, { key: id })))
}

export const awaitResult = <A, B>(
  queue: JobQueue<A>,
  codec: ResultCodec<B> | undefined,
  id: string
): Effect.Effect<B, NoJobResult | StoreError, any> =>
  Effect.flatMap(
    queue.base.operation("awaitResult", (tx) => resultOf(queue, tx, codec, id)),
    Effect.fromResult
  )
