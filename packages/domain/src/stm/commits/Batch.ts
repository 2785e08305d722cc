/**
 * A batch: the commits that travel to the store in one call. `GroupCommit.ts` makes and sends batches, and keeps each
 * until its outcomes are recorded. This file handles a lost reply.
 *
 * If the reply is lost, the same requests are sent again with the same ids. `CommitUnknown` is reported only after the
 * engine has tried to learn the outcome for `commitGracePeriod`.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type { StoreError } from "../../backend/StoreError.ts"
import { type CommitRequest, type Reply, rejectsOnlyThisCopy, type Taken } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import { conflictOn } from "../kernel/AbortReason.ts"
import { BatchFootprint } from "./BatchFootprint.ts"
import { runAgain, splitReply } from "./joinedCommits.ts"
import {
  isBatchRefused,
  type PendingCommit,
  type Resolution,
  unconfirmedReads,
  unknownCommit
} from "./PendingCommit.ts"

/**
 * Backoff before a batch without a response is sent again, in milliseconds. Doubles from the first value to the second.
 */
const firstResendMillis = 2
const maxResendMillis = 250

/**
 * While a batch with more than this many bytes of writes (1 MiB) is in flight, no further batch is sent. It would only
 * wait behind these bytes, and many large batches together could exceed the limits of a server.
 */
const maxPipelinedBytes = 1024 * 1024

/** The result of one commit: the store's reply, or what the engine has concluded without one. */
export type CommitResponse = Reply | Resolution

export class Batch {
  readonly commits: ReadonlyArray<PendingCommit>
  /** The store had this version before the batch was sent. So the batch can only make later ones. */
  readonly knownVersion: Version
  /** Whether all further commits wait until the outcomes of this batch are recorded. */
  blocksQueue: boolean
  /**
   * The responses, one for each commit, once they have arrived. They are kept here until all earlier batches have
   * theirs.
   */
  responses: ReadonlyArray<CommitResponse> | undefined = undefined
  private cachedFootprint: BatchFootprint | undefined

  constructor(commits: ReadonlyArray<PendingCommit>, knownVersion: Version, footprint?: BatchFootprint) {
    this.commits = commits
    this.knownVersion = knownVersion
    this.blocksQueue = commits.reduce((sum, { bytes }) => sum + bytes, 0) > maxPipelinedBytes
    this.cachedFootprint = footprint
  }

  get last(): PendingCommit {
    return this.commits[this.commits.length - 1]!
  }

  /**
   * What the batch reads and writes. Made only when a further batch is ready to be sent while this one is in flight.
   */
  get footprint(): BatchFootprint {
    return (this.cachedFootprint ??= new BatchFootprint(this.commits, this.knownVersion))
  }

  /**
   * Whether the batch has certainly changed a cell, or has failed in an outage. `undefined`: neither. A full store may
   * commit a request that changes nothing.
   */
  hasWritten(responses: ReadonlyArray<CommitResponse>): boolean | undefined {
    for (let i = 0; i < responses.length; i++) {
      const response = responses[i]!
      if (response._tag === "Committed" && (this.commits[i]!.takesVersion || hasTakenCells(response.taken))) return true
    }
    return responses.some((response) => response._tag === "Failed" && response.error.isOutage) ? false : undefined
  }

  /**
   * Returns the responses for a batch that has failed as a whole, and of which nothing was applied. The reason may be a
   * write, as when the store is full. So beside a writer, a commit without writes gets a conflict instead of the error.
   * Its transaction runs again, and soon reads from the store alone (`contention/readers.ts`).
   */
  failWith(error: StoreError): ReadonlyArray<Resolution> {
    const hasWriter = this.commits.some(({ writes }) => writes.length > 0)
    return this.commits.map(({ writes }) =>
      hasWriter && writes.length === 0
        ? { _tag: "Stale", stale: conflictOn({ keys: [], ranges: [] }, true) }
        : { _tag: "Failed", error }
    )
  }

  /** Calls the store once. Returns a reply for each commit, also if these are one request (`joinedCommits.ts`). */
  call(
    { backend }: StoreClient,
    requests: ReadonlyArray<CommitRequest>
  ): Effect.Effect<ReadonlyArray<Reply>, StoreError> {
    const called = backend.commit(requests)
    return requests.length === this.commits.length ? called : this.splitResult(called)
  }

  private splitResult(called: Effect.Effect<ReadonlyArray<Reply>, StoreError>): typeof called {
    return Effect.matchEffect(called, {
      onSuccess: (replies) => Effect.succeed(replies.length === 1 ? splitReply(this.commits, replies[0]!) : []),
      onFailure: (error) =>
        isBatchRefused(error) ? Effect.succeed(splitReply(this.commits, runAgain)) : Effect.fail(error)
    })
  }

  /** Sends the batch again after its reply was lost, until every outcome is known or `commitGracePeriod` is over. */
  resend(engine: StoreClient, requests: ReadonlyArray<CommitRequest>): Effect.Effect<ReadonlyArray<CommitResponse>> {
    const { clock, options } = engine
    const sinceNanos = clock.monotonicTimeNanosUnsafe()
    const isInTime = () => Number(clock.monotonicTimeNanosUnsafe() - sinceNanos) / 1e6 < options.commitGraceMillis
    const sendAfter = (backoffMillis: number): Effect.Effect<ReadonlyArray<CommitResponse>> =>
      Effect.flatMap(Effect.andThen(Effect.sleep(backoffMillis), Effect.exit(this.call(engine, requests))), (exit) => {
        if (Exit.isSuccess(exit) && exit.value.length === this.commits.length)
          return this.verifyRejections(engine, exit.value, isInTime)
        const error = Option.getOrUndefined(Exit.findErrorOption(exit))
        // The first copy may have taken effect. `runAgain` makes `verifyRejections` ask for each outcome.
        if (error !== undefined && isBatchRefused(error))
          return this.verifyRejections(
            engine,
            this.commits.map(() => runAgain),
            isInTime
          )
        if (isInTime()) return sendAfter(nextBackoff(backoffMillis))
        return Effect.succeed(this.commits.map((pending) => unknownOutcome(engine, pending, exit)))
      })
    return sendAfter(firstResendMillis)
  }

  /**
   * Checks the replies to a batch that was sent more than once. A reply may reject only this copy of a request,
   * although the first copy has taken effect. So this asks the store for the outcome of each such request. This usually
   * happens after a failover, when the lookup may well fail, too. So it is repeated while there is time.
   */
  private verifyRejections(
    engine: StoreClient,
    replies: ReadonlyArray<Reply>,
    isInTime: () => boolean
  ): Effect.Effect<ReadonlyArray<CommitResponse>> {
    const ask = (pending: PendingCommit, reply: Reply, backoffMillis: number): Effect.Effect<CommitResponse> => {
      const asked = engine.askOutcome({ client: engine.clientId, sequence: pending.sequence })
      return Effect.flatMap(Effect.exit(asked), (exit): Effect.Effect<CommitResponse> => {
        if (Exit.isSuccess(exit) && exit.value._tag === "Committed") return Effect.succeed(exit.value)
        if (Exit.isSuccess(exit) && exit.value._tag === "Rejected") return Effect.succeed(reply)
        if (Exit.isSuccess(exit) || !isInTime()) return Effect.succeed(unknownOutcome(engine, pending, exit))
        return Effect.flatMap(Effect.sleep(backoffMillis), () => ask(pending, reply, nextBackoff(backoffMillis)))
      })
    }
    return Effect.forEach(this.commits, (pending, i): Effect.Effect<CommitResponse> => {
      const reply = replies[i]!
      return rejectsOnlyThisCopy(reply) && pending.sequence >= 0
        ? ask(pending, reply, firstResendMillis)
        : Effect.succeed(reply)
    })
  }
}

const hasTakenCells = (taken: Taken | undefined): boolean => taken?.some((moved) => moved.length > 0) === true

const nextBackoff = (backoffMillis: number): number => Math.min(backoffMillis * 2, maxResendMillis)

/** The response for a commit that was sent, and whose outcome has not arrived. `exit` says why. */
export const unknownOutcome = (
  engine: StoreClient,
  { sequence }: PendingCommit,
  exit: Exit.Exit<unknown, unknown>
): Resolution => {
  if (sequence < 0 && engine.isClosed) return { _tag: "Failed", error: engine.closedError() }
  const cause = Exit.isFailure(exit) ? { cause: Cause.squash(exit.cause) } : {}
  return {
    _tag: "Failed",
    error: sequence < 0 ? unconfirmedReads(cause) : unknownCommit(engine.clientId, sequence, cause)
  }
}
