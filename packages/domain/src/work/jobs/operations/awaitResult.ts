/**
 * Waits for the result of a job. The id refers to the newest job that has it at the time of the call. The caller gets
 * the outcome of that job, or of the job that replaces it (`outcomes.ts`). The wait reads only cells of this id, so
 * other jobs don't wake it.
 *
 * A row of the inbox is newer than any job with its id. So the caller first waits until that row has become a job.
 *
 * Jobs with the same id are told apart by their *serial*, a number that grows with each of them.
 */
import * as Effect from "effect/Effect"
import { undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import * as InboxCells from "../../../core/InboxCells.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { onCallInWait } from "../../../data/sessions/lookAtWork.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { adviceIn } from "../../../stm/context/advice.ts"
import { needsCommit } from "../../../stm/operations/ownWrites.ts"
import { retryEachTransaction } from "../../../stm/context/outageRetries.ts"
import { positionsOf, rowOf } from "./inboxRows.ts"
import { isDone } from "../stored/JobCells.ts"
import { invalidJobInput } from "../stored/newJob.ts"
import type { Outputs } from "../stored/outputs/Outputs.ts"
import * as Outcomes from "../stored/states/outcomes.ts"
import { NoJobResult } from "../types/NoJobResult.ts"
import { findJob, type JobQueue } from "./JobQueue.ts"

const gone: Outcomes.Outcome = { serial: 0, state: "gone" }

const nameOf = ({ cells }: JobQueue<any>, id: string) =>
  `The job ${JSON.stringify(id)} of ${JSON.stringify(cells.name)}`

/** Returns the outcome of the newest job with an id, or that job's serial if it is not done. */
const newestOutcome = (queue: JobQueue<any>, tx: TxView, id: string): Outcomes.Outcome | number => {
  const { cells } = queue
  const first = findJob(queue, tx, id)
  if (first === undefined) return gone
  const { metadata } = cells.nextOf(tx, first) ?? first
  if (metadata.schedule !== undefined) throw invalidJobInput(`${nameOf(queue, id)} is a schedule, which has no result`)
  if (isDone(metadata)) return Outcomes.outcomeOf(metadata)
  // A transaction that waits commits nothing. If this transaction has added the job itself, no worker could ever see
  // that job, and the wait would never end.
  if (!tx.hasWritten(cells.listKey(id, metadata))) return Outcomes.lastSerialOf(metadata)
  throw needsCommit(`${nameOf(queue, id)} cannot end`, adviceIn(tx, "Wait for it after the transaction."))
}

/**
 * Waits for the outcome of the job with this serial, or of the job that replaces it. Returns `"late"` if so many newer
 * jobs have ended that the outcome is no longer kept.
 */
const waitForOutcome = (queue: JobQueue<any>, tx: TxView, id: string, serial: number): Outcomes.Outcome | "late" => {
  const { cells } = queue
  cells.prefetchId(tx, id, [Outcomes.rangeFrom(cells, id, serial)])
  const kept = Outcomes.get(tx, cells, id, serial)
  if (kept !== undefined) return kept
  // A *locator* is the cell under a job's id that says where the job is stored. A worker's take moves the job, but
  // leaves its locator alone. So if the job has a locator, the wait reads only that, and a take does not wake it.
  const state = cells.locatedState(tx, id)
  const found =
    state === undefined || isDone({ state }) ? newestOutcome(queue, tx, id) : (cells.peekSerial(tx, id) ?? serial)
  // A serial far from the expected one means that the id has vanished and was added again, for an unrelated job.
  if (!Outcomes.isSameLine(typeof found === "number" ? found : found.serial, serial)) return gone
  if (typeof found !== "number") return found
  // The job's worker may die. A blocked job may wait for children in any queue.
  onCallInWait(tx, queue.base.store, state === "blocked" ? undefined : cells.lists.active)
  throw retry
}

/**
 * Waits until the row at a position of the inbox is relayed or refused. If it was refused, returns the error, unless a
 * job with the same id was added after the row.
 */
const waitForRelay = (queue: JobQueue<any>, tx: TxView, id: string, position: Key): string | undefined => {
  const keyOf = (state: InboxCells.State) => InboxCells.rowKey(queue.cells.name, state, position)
  tx.prefetch(InboxCells.states.map(keyOf), [])
  if (tx.get(keyOf("waiting")) !== undefined) throw retry
  const refused = tx.get(keyOf("refused"))
  if (refused === undefined) return undefined
  const { addedMillis, error = "" } = rowOf(refused)
  return Math.floor(findJob(queue, tx, id)?.metadata.added ?? -1) > addedMillis ? undefined : error
}

const reasons = {
  refused: "was added by SQL, but its queue refused it. It stays in the inbox, and will be retried.",
  gone: "does not exist. It may have been removed, or have completed. To keep results, give `add` the option `keepResult`, or the queue `keepCompleted`",
  late: `has ended, and so have ${Outcomes.maxOutcomes} newer jobs with its id before this caller looked. Its outcome is no longer kept. Call \`awaitResult\` again for the newest job`,
  cancelled: "was cancelled",
  dead: "is dead. `retry` starts it again."
}

export const awaitResult = <A, B>(
  queue: JobQueue<A>,
  results: Outputs<B> | undefined,
  id: string
): Effect.Effect<B, NoJobResult | StoreError, any> => {
  const resultOf = (tx: TxView, outcome: Outcomes.Outcome | "late"): Effect.Effect<B, NoJobResult> => {
    if (outcome === "late")
      return Effect.fail(new NoJobResult({ id, state: "gone", message: `${nameOf(queue, id)} ${reasons.late}` }))
    const { failure, result, state } = outcome
    if (state !== "completed") {
      const message = `${nameOf(queue, id)} ${reasons[state]}${state === "dead" ? ` ${failure}` : ""}`
      return Effect.fail(new NoJobResult({ id, state, message }))
    }
    if (results !== undefined && result !== undefined) return Effect.succeed(results.decode(tx, id, result))
    // The cast is right: without a Schema for results, their type is `unknown`.
    if (results?.subSchema === undefined) return Effect.succeed(undefined as B)
    const message = `${nameOf(queue, id)} has completed, but its worker stored no result. Give all processes the option \`result\``
    throw undecodable(message, { key: id })
  }
  const step = <C>(run: (tx: TxView) => C) =>
    retryEachTransaction(queue.base.store, queue.base.operation("awaitResult", run))
  // The wait has two steps: find the serial of the newest job, then wait for the outcome of that serial. An attempt may
  // read an outdated state, and would then find an older job than the caller means. So the first step is a transaction
  // of its own, whose reads the store confirms. It returns the second step as an effect.
  const findThenWait = (tx: TxView): Effect.Effect<B, NoJobResult | StoreError, any> => {
    const found = newestOutcome(queue, tx, id)
    return typeof found === "number"
      ? Effect.flatten(step((tx) => resultOf(tx, waitForOutcome(queue, tx, id, found))))
      : resultOf(tx, found)
  }
  const afterRelay = (tx: TxView, position: Key) => {
    const error = waitForRelay(queue, tx, id, position)
    if (error === undefined) return findThenWait(tx)
    const message = `${nameOf(queue, id)} ${reasons.refused} ${error}`
    return Effect.fail(new NoJobResult({ id, state: "refused", message }))
  }
  const firstStep = step((tx) => {
    const [position] = positionsOf(queue, tx, id, 1)
    return position === undefined ? findThenWait(tx) : Effect.flatten(step((tx) => afterRelay(tx, position)))
  })
  return Effect.flatten(firstStep)
}
