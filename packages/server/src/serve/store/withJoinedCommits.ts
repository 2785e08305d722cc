/**
 * Group commit across clients: joins the small batches of a server's clients into one call of the store, so that they
 * share a sync. Permissions and limits are checked before, for each client.
 *
 * Joining begins when as many batches are in flight as one client may have. So a lone client never waits. Further
 * batches wait for a call to end, and share the next one. With 16 quiet clients, a sync then has 8 commits instead of 1.
 *
 * The failure of a joined call may be the fault of one batch, and its error may name that batch's keys. So no client
 * gets that error. Each batch is sent again alone, under its ids.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as FiberSet from "effect/FiberSet"
import type * as Scope from "effect/Scope"
import type { Backend } from "@weft/domain/Backend"
import { type CommitRequest, type Reply, rejectsOnlyThisCopy } from "@weft/domain/core/commits/Commit"
import { canFollowOthers, joinableCount, joinBatches, splitReplies } from "@weft/domain/core/commits/joinBatches"
import { deservesCall, maxBatchesInFlight } from "@weft/domain/internal"
import { commitUnknown } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { bytesOfCommit } from "../../protocol/messageSize.ts"

/** A batch with more requests or bytes is worth a call of its own, and would delay the others. */
const maxSmallRequests = 32
const maxSmallBytes = 64 * 1024

/** Requests in one joined call. */
const maxJoinedRequests = 256

/**
 * The longest that a batch waits for an earlier call to end, in milliseconds. That call may hang on a dead connection.
 */
const maxWaitMillis = 250

type Store = Backend["Service"]
type Requests = ReadonlyArray<CommitRequest>
type Replies = Effect.Effect<ReadonlyArray<Reply>, StoreError>
type Fork = <A, E>(effect: Effect.Effect<A, E>) => Fiber.Fiber<A, E>

interface WaitingBatch {
  readonly requests: Requests
  readonly resume: (replies: Replies) => void
}

/**
 * Returns the store with joined commits, or as it is if that would not help. A store in memory returns immediately, and
 * one with a writer lease joins the batches that wait for that lease.
 */
export const withJoinedCommits = (store: Store): Effect.Effect<Store, never, Scope.Scope> =>
  store.sync !== undefined || store.hasWriterLease !== undefined
    ? Effect.succeed(store)
    : Effect.map(FiberSet.makeRuntime(), (fork) => ({ ...store, commit: new Joiner(store, fork).commit }))

class Joiner {
  private readonly store: Store
  private readonly fork: Fork
  private readonly waiting = new Set<WaitingBatch>()
  /** The number of small batches in the calls in flight. */
  private inFlight = 0
  /** The number of these calls that have several batches. */
  private joinedCalls = 0
  /** Runs while batches wait. */
  private timer: Fiber.Fiber<void> | undefined

  constructor(store: Store, fork: Fork) {
    this.store = store
    this.fork = fork
  }

  readonly commit = (requests: Requests): Replies => {
    if (!isWorthJoining(requests)) return this.store.commit(requests)
    return Effect.callback((resume) => {
      const batch = { requests, resume }
      this.waiting.add(batch)
      this.sendIfDue()
      return Effect.sync(() => this.waiting.delete(batch))
    })
  }

  private sendIfDue(): void {
    const { size } = this.waiting
    if (size === 0) return
    const { capabilities } = this.store
    const max = maxBatchesInFlight(capabilities)
    // A store with one disk does one sync at a time. So while a joined call is in flight, a further call would only
    // wait inside the store, and it is better to collect more batches here.
    const isDue =
      capabilities.durability === "disk"
        ? this.joinedCalls === 0 && this.inFlight < max
        : deservesCall(size, this.inFlight, max)
    if (isDue) this.sendAll()
    else this.timer ??= this.fork(this.sendLater)
  }

  private readonly sendLater = Effect.map(Effect.sleep(maxWaitMillis), () => {
    this.timer = undefined
    this.sendAll()
  })

  private sendAll(): void {
    this.timer?.interruptUnsafe()
    this.timer = undefined
    const queue = [...this.waiting]
    this.waiting.clear()
    const maxRequests = Math.min(maxJoinedRequests, this.store.capabilities.limits.batchRequests)
    while (queue.length > 0) this.send(queue.splice(0, joinableCount(queue, maxRequests)))
  }

  /** The call has a fiber of its own, so that a client who leaves does not interrupt it for the others. */
  private send(batches: ReadonlyArray<WaitingBatch>): void {
    const store = this.store
    this.inFlight += batches.length
    if (batches.length > 1) this.joinedCalls++
    this.fork(Effect.suspend(() => store.commit(joinBatches(batches)))).addObserver((exit) => {
      this.inFlight -= batches.length
      if (batches.length > 1) this.joinedCalls--
      this.sendIfDue()
      if (batches.length === 1) batches[0]!.resume(exit)
      else if (Exit.isSuccess(exit))
        splitReplies(batches, exit.value).forEach((replies, i) => batches[i]!.resume(Effect.succeed(replies)))
      else for (const { requests, resume } of batches) resume(sendAlone(store, requests, exit.cause))
    })
  }
}

const firstId = (requests: Requests) => requests.find(({ id }) => id !== undefined)?.id

/** A batch without an id only checks reads, and needs no sync. */
const isWorthJoining = (requests: Requests): boolean =>
  requests.length <= maxSmallRequests &&
  firstId(requests) !== undefined &&
  canFollowOthers(requests) &&
  requests.reduce((sum, request) => sum + bytesOfCommit(request), 0) <= maxSmallBytes

/**
 * Sends a batch again after its joined call has failed with `cause`. If that call may have taken effect, an error or
 * `TooOld` from this second try does not prove that nothing was written. So these become `CommitUnknown`.
 */
const sendAlone = (store: Store, requests: Requests, cause: Cause.Cause<StoreError>): Replies => {
  const sent = Effect.suspend(() => store.commit(requests))
  if (cause.reasons.every((reason) => Cause.isFailReason(reason) && !reason.error.mayHaveTakenEffect)) return sent
  return sent.pipe(
    Effect.filterOrFail((replies) => !replies.some(rejectsOnlyThisCopy)),
    Effect.mapError(() =>
      commitUnknown(
        "The server's store did not confirm a commit. It took effect completely, or not at all. Send it again under the same id, or ask Store.outcome",
        firstId(requests)!
      )
    )
  )
}
