/**
 * Commits a batch of requests through the replicated log of a Raft cluster, and waits for its replies. This is the
 * `commit` of `RaftBackend.ts`. The batch becomes one command, which `StoreMachine.ts` applies on each node.
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { apply } from "@weft/domain/core/commits/Apply"
import type { CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { Value } from "@weft/domain/core/values/Value"
import { closed, commitUnknown, limitExceeded, unavailable } from "@weft/domain/internal/errors"
import type * as StoreError from "@weft/domain/StoreError"
import { RaftError } from "@weft/raft/RaftError"
import type { RaftNode } from "@weft/raft/RaftNode"
import { isKnown } from "./requestCodec.ts"
import type { StoreMachine, PendingBatch } from "./StoreMachine.ts"

/** Backoff before a batch without a response is proposed again, in milliseconds. */
const resendMillis = 10

type CommitEffect = Effect.Effect<ReadonlyArray<Reply>, StoreError.StoreError>

export interface CommitOptions {
  /** Whether to wait until every voter has applied the batch, not only a majority. */
  readonly waitForAll: boolean
  /** Bytes of one command in the log. */
  readonly maxCommandBytes: number
  /** How long a batch without a response is proposed again, in milliseconds. */
  readonly maxResendMillis: number
}

export const commit = (
  node: RaftNode,
  machine: StoreMachine,
  { maxCommandBytes, maxResendMillis, waitForAll }: CommitOptions,
  requests: ReadonlyArray<CommitRequest>
): CommitEffect =>
  Effect.suspend(() => {
    const { limits } = machine.machine
    const { length } = requests
    if (length > limits.batchRequests)
      return Effect.succeed(requests.map(() => Limits.exceeded("batchRequests", limits, length)))
    if (requests.every(writesNothing))
      return Effect.mapError(
        Effect.map(node.read(), () => apply(machine.machine, requests).replies),
        fromRaftError
      )
    const refused = requests.map((request, i) => Limits.check(limits, request, i))
    const sent = requests.map((request, i) =>
      refused[i] === undefined ? stripRangeEntries(machine, request) : placeholderFor(request)
    )
    const batch = machine.addBatch(sent)
    if (batch.command.length > maxCommandBytes) {
      machine.removeBatch(batch)
      return Effect.fail(commandTooLargeError(batch.command.length, maxCommandBytes))
    }
    // If waiting for all voters fails, the outcome counts as unknown. The caller then sends the batch again, and so
    // waits for the missing voter again.
    const appliedByAll = Effect.mapError(node.awaitAll, (error) => unknownCommit(requests, error))
    const replies = propose(node, batch, requests, maxResendMillis).pipe(
      Effect.map((replies) => replies.map((reply, i) => refused[i] ?? reply)),
      Effect.tap(waitForAll ? appliedByAll : Effect.void)
    )
    return Effect.ensuring(
      replies,
      Effect.sync(() => machine.removeBatch(batch))
    )
  })

/** A request without writes needs no entry in the log. This node checks it alone. */
const writesNothing = ({ id, seal, writes }: CommitRequest): boolean =>
  id === undefined && seal !== true && writes.length === 0

/**
 * Leaves out the entries of the ranges that were read recently, because they may be much larger than the rest of the
 * request. A replica checks such a range against its recent commits. It needs the entries only if it has truncated some
 * of the commits since the read.
 */
const stripRangeEntries = ({ machine }: StoreMachine, request: CommitRequest): CommitRequest => {
  if (request.ranges.length === 0) return request
  const isRecent = (version: number): boolean =>
    machine.remembers(version) && machine.version - version < machine.limits.recentCommits / 2
  const ranges = request.ranges.map((range) => (isRecent(range.version) ? { ...range, entries: undefined } : range))
  return { ...request, ranges }
}

const noValue = new Value(new Uint8Array(0))

/**
 * Returns a stand-in for a request that this node has refused because of a limit. Later requests of the batch may
 * depend on the refused one, so the stand-in still shows which keys it would have written. It has no values, which may
 * be too large to send. It has no effect: every replica refuses it, because it has no id.
 */
const placeholderFor = (request: CommitRequest): CommitRequest => ({
  ...request,
  id: undefined,
  seal: true,
  writes: request.writes.filter(isKnown).map((write) => ("value" in write ? { ...write, value: noValue } : write))
})

/** The error for a batch that does not fit into one command. A caller with several commits then sends each alone. */
const commandTooLargeError = (bytes: number, maxCommandBytes: number): StoreError.StoreError =>
  limitExceeded(
    `The commits of this batch have ${bytes} bytes together, more than maxCommandBytes (${maxCommandBytes}). Nothing was written. Commit less at once, or raise the limit on all nodes`,
    { limit: "maxCommandBytes", max: maxCommandBytes, actual: bytes }
  )

/** Proposes a batch until its outcome is known. The ids of the requests make retries harmless. */
const propose = (
  node: RaftNode,
  batch: PendingBatch,
  requests: ReadonlyArray<CommitRequest>,
  maxResendMillis: number
): CommitEffect => {
  let isResent = false
  const attempt = Effect.catch(Effect.asVoid(node.propose(batch.command)), (error) => {
    // This node may have applied the command although the response was lost.
    if (batch.replies !== undefined) return Effect.void
    isResent ||= isOutcomeUnknown(error)
    return Effect.fail(error)
  })
  const schedule = Schedule.spaced(resendMillis).pipe(Schedule.upTo({ duration: maxResendMillis }))
  return Effect.matchEffect(Effect.retry(attempt, { while: isOutcomeUnknown, schedule }), {
    onFailure: (error) => Effect.fail(isResent ? unknownCommit(requests, error) : fromRaftError(error)),
    onSuccess: (): CommitEffect => {
      const replies = batch.replies!
      // After a resend, `TooOld` does not prove that nothing was written. The first copy may have taken effect, and its
      // outcome may have been evicted since. So the caller must ask for the outcomes.
      return isResent && replies.some(({ _tag }) => _tag === "TooOld")
        ? Effect.fail(unknownCommit(requests))
        : Effect.succeed(replies)
    }
  })
}

const isOutcomeUnknown = ({ reason }: RaftError): boolean => reason._tag === "OutcomeUnknown"

/** Whether the node will never serve a request again. */
const isFinal = ({ reason }: RaftError): boolean =>
  reason._tag === "Stopped" || (reason._tag === "Refused" && reason.because === "Removed")

/** Turns an error of Raft into a `StoreError`. Use it only if nothing was written. */
export const fromRaftError = (error: Error): StoreError.StoreError =>
  (RaftError.is(error) && isFinal(error) ? closed : unavailable)(`${error.message}.`, { cause: error })

const unknownCommit = (requests: ReadonlyArray<CommitRequest>, cause?: RaftError): StoreError.StoreError => {
  const id = requests.find((request) => request.id !== undefined)?.id
  const message =
    "The cluster did not confirm the commit in time. It took effect completely or not at all. Send it again under the same id, or ask Store.outcome."
  if (id === undefined) return unavailable("The cluster did not respond in time. Nothing was written. Try again.")
  return commitUnknown(message, { ...id, ...(cause && { cause }) })
}
