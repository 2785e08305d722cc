/**
 * Makes a request that waits in a queue of the store, for a lock, a semaphore or a barrier. The request belongs to this
 * process's session. If the caller fails, times out or is interrupted, the request is removed from the queue.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Predicate from "effect/Predicate"
import { sharedByCopies } from "../../../backend/copies.ts"
import { invalidInput } from "../../../backend/errors.ts"
import { withOutageRetries } from "../../../backend/Outages.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import type { Version } from "../../../core/commits/Version.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { stampBytes } from "../../../core/keys/KeyCodec.ts"
import * as ClientRequests from "../../sessions/ClientRequests.ts"
import { outsideLocks, releaseInBackground } from "../../../stm/run/eventually.ts"
import { OfClient } from "../../sessions/sessionContext.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { type Fence, sharesData } from "../../../stm/fences/LockFences.ts"
import { refuseInWorkflow } from "../../../stm/context/inWorkflow.ts"
import { lockOutside, refuseInTransaction } from "../../../stm/context/onlyOutside.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { retryWhole } from "../../../stm/context/outageRetries.ts"
import { withVersion } from "../../../stm/operations/withVersion.ts"
import { OnWait } from "../../../stm/waiting/OnWait.ts"
import { LockError } from "../LockTree.ts"
import { type Restore, sampleOfHeldLocks } from "./heldLocks.ts"
import type { LocalWaiter } from "./localWaiters.ts"
import type { RequestDeadline } from "./RequestDeadline.ts"

/** The process that makes a request. */
export interface Requester {
  readonly engine: Engine
  readonly session: Sessions.Session
  /** Identifies the request until its stamp is known. */
  readonly nonce: string
  /** Stamp of the request, once known. Without it, the request must be searched by its nonce. */
  stamp: Key | undefined
  /** Set if later requests of the session may sleep until this one has left. */
  local?: LocalWaiter | undefined
  /** Set if this process is a server, and makes the request for a client. */
  readonly client: ClientRequests.ClientRequest | undefined
}

/** What a commit has appended to a queue: the index of its stamp, and whether the same commit grants the request. */
export interface Appended {
  readonly index: number
  readonly isGranted: boolean
}

/**
 * A request in its queue. If `isGranted`, `version` is that of the grant. Otherwise the caller must read the queue to
 * learn whether it is granted.
 */
export interface Queued {
  readonly stamp: Key
  readonly version: Version
  readonly isGranted: boolean
}

/**
 * Runs the commit that queues a request, with `append` as its body. A client of a server may send its request twice. If
 * an earlier copy has queued it already, this returns that copy's position instead.
 *
 * If `append` queues nothing, it returns a string or `undefined`, which this returns, too. `reads` are the ranges that
 * `append` will read.
 */
export const enqueue = <Id, Other extends string | undefined>(
  store: StoreKey<Id>,
  label: string,
  requester: Requester,
  append: (tx: TxView) => Appended | Other,
  reads: ReadonlyArray<Range> = []
): Effect.Effect<Queued | Other, StoreError, Id> => {
  const { client, session } = requester
  const appendOnce = (tx: TxView): Appended | Other | { readonly stamp: Key } => {
    if (client === undefined) return append(tx)
    const series = ClientRequests.rangeOf(session, client.id)
    tx.prefetch([session.existsKey], [series, ...reads])
    const { earlier, record } = ClientRequests.find(tx, session, client.id, series)
    if (earlier === "late")
      throw invalidInput("This copy of a request came after its client had ended it. It did nothing")
    if (earlier !== undefined) return earlier
    const appended = append(tx)
    if (typeof appended === "object") record(appended.index)
    return appended
  }
  return withVersion(store, label, appendOnce, ({ value, version }): Effect.Effect<Queued | Other> => {
    if (typeof value !== "object") return Effect.succeed(value)
    const isNew = "index" in value
    const stamp = (requester.stamp = isNew ? stampBytes(version, value.index) : value.stamp)
    return Effect.succeed({ stamp, version, isGranted: isNew && value.isGranted })
  })
}

/**
 * Makes the `append` for `enqueue`, for a request that waits if its lock is taken.
 *
 * If `checksIfFree` is true, `request` must check whether the lock is free, so that the same commit can grant it. It is
 * true only in the first attempt. After a conflict the request just queues, without that read. This keeps simultaneous
 * requests from starving each other.
 */
export const checkingOnce = (
  request: (tx: TxView, checksIfFree: boolean) => Appended | undefined,
  mayBeFree = true
): ((tx: TxView) => Appended | undefined) => {
  let first: TxView | undefined
  return (tx) => {
    const checksIfFree = mayBeFree && tx === (first ??= tx)
    const appended = request(tx, checksIfFree)
    if (!checksIfFree || appended?.isGranted !== false) return appended
    // The lock is taken. The request starts over, and queues without reading the tickets. With that read in its read
    // set, a release of the lock in the meantime would make the commit conflict.
    mayBeFree = false
    return tx.startOver()
  }
}

/**
 * Fails with `LockTimeout` if the request is still waiting for other holders at the deadline.
 *
 * A request that has queued without checking the lock may be granted already, and needs one read to find that out. So
 * the deadline applies only once that read has shown that the request must wait. The read itself is limited like any
 * other call of the store (`RequestDeadline.limitCalls`).
 */
export const limitWait = <E, R>(
  { engine }: Requester,
  granted: Effect.Effect<void, E, R>,
  deadline: RequestDeadline | undefined
): Effect.Effect<void, E | LockError, R> => {
  if (deadline === undefined) return granted
  return Effect.withFiber((fiber) => {
    const isWaiting = Latch.makeUnsafe()
    const notifyCaller = fiber.getRef(OnWait)
    const onWait = () => {
      isWaiting.openUnsafe()
      notifyCaller?.()
    }
    const fail = () => (engine.outages.isDown ? deadline.failNoResponse : deadline.failWaiting)
    const timedOut = isWaiting.await.pipe(Effect.andThen(deadline.passed), Effect.andThen(fail))
    return Effect.raceFirst(Effect.provideService(granted, OnWait, onWait), timedOut)
  })
}

/** How a request waits. */
export interface Waiting {
  /** The `restore` of the caller's `Effect.uninterruptibleMask`. */
  readonly restore: Restore
  /**
   * What the request does in an outage of the store:
   * - `bounded`: it fails, unless it is in its queue already. This is for a caller that has set a time limit, or does
   *   not wait.
   * - `session`: it continues to wait, as long as its session lasts. It does not queue again in a new epoch either,
   *   because it may have had its effect.
   * - `always`: it continues to wait. If its session ends, it queues again under a new session.
   */
  readonly outagePolicy: "bounded" | "session" | "always"
  readonly deadline?: RequestDeadline | undefined
}

/** How the caller asks for a lock. */
export interface AcquireOptions {
  readonly restore: Restore
  readonly deadline: RequestDeadline | undefined
  readonly ifFree?: true
}

/** Returns how a request for a lock waits. */
export const waitOptionsOf = ({ deadline, ifFree, restore }: AcquireOptions): Waiting => ({
  restore,
  deadline,
  outagePolicy: ifFree === true || deadline !== undefined ? "bounded" : "always"
})

/** Whether a held lock is in a store, and not only in this process. */
const isFence = (held: object): held is Fence => Predicate.hasProperty(held, "actionKey")

/** By location, because a program may build its Stores again for each request. */
const warnedLocations = sharedByCopies("secondStoreWarnings", () => new Set<string>())

/** The two Stores have different sessions, so neither can tell that a request waits for its own caller. */
const warnOfSecondStore = (held: Fence, context: Context.Context<never>, engine: Engine): void => {
  if (held.engine === engine || !sharesData(held, engine) || warnedLocations.has(held.location)) return
  warnedLocations.add(held.location)
  Effect.runForkWith(context)(
    Effect.logWarning(
      "A request for a lock runs under a lock that was taken through a second Store on the same database, or on a copy of it. A request for the same lock waits for its own caller. Share one Layer of the store"
    )
  )
}

/**
 * Runs `makeRequest` under the shared session. If it doesn't succeed, `cancelRequest` removes the request, in the
 * background if necessary. `makeRequest` returns `undefined` if the session has ended. Then it runs again under a new
 * session. So does a request that loses its position to a new epoch while it waits, unless its `outagePolicy` is
 * `session`. Call this in an uninterruptible region.
 */
export const requestUnderSession = <A, E, Id>(
  store: StoreKey<Id>,
  label: string,
  waiting: Waiting,
  makeRequest: (requester: Requester, fiber: Fiber.Fiber<unknown, unknown>) => Effect.Effect<A | undefined, E, Id>,
  cancelRequest: (tx: TxView, requester: Requester) => void
): Effect.Effect<A, E | LockError | StoreError, Id> => {
  const { deadline, outagePolicy, restore } = waiting
  const retriesInOutages = outagePolicy !== "bounded"
  const requestUnder = (session: Sessions.Session, fiber: Fiber.Fiber<unknown, unknown>) => {
    const { context } = fiber
    const { engine } = Context.getUnsafe(context, store)
    for (const held of sampleOfHeldLocks(fiber)) if (isFence(held)) warnOfSecondStore(held, context, engine)
    const client = Context.get(context, ClientRequests.Current)
    // Several servers make requests under a client's session, so a number of this engine would not be unique there.
    const nonce = Context.get(context, OfClient) === undefined ? `${engine.uniqueNumber()}` : session.uniqueName()
    const requester: Requester = { engine, session, nonce, stamp: undefined, local: undefined, client }
    // With a deadline, `steps` run in a fiber of their own. `undo` must know of a commit whose outcome is unknown, and
    // only the exit of that fiber tells. So that exit is kept here.
    let exitOfSteps: Exit.Exit<unknown, unknown> | undefined
    const undo = (exit: Exit.Exit<unknown, unknown>) =>
      releaseInBackground(
        store,
        Operation.make(store, `${label}.takeBack`, (tx) => cancelRequest(tx, requester)),
        exitOfSteps ?? exit
      )
    // A request whose session is lost queues again under a new session. A server does not do that for a client, which
    // makes its next request itself.
    const mustQueueAgain = () => outagePolicy === "always" && client === undefined && session.isLost()
    // Whether a failure only means that the request has lost its position in the queue, so that it should queue again.
    // That includes a store that closes: the next request then fails with the right error. If a commit was in flight at
    // that moment, the end of its session removes it.
    const hasLostPosition = (error: E | LockError) =>
      StoreError.is(error)
        ? error.mayHaveTakenEffect && engine.isClosed && client === undefined
        : LockError.is(error) &&
          error.reason._tag === "LockLost" &&
          ((session.isOutdated() && outagePolicy !== "session") || engine.isClosing || mustQueueAgain())
    const queueAgain = () =>
      Effect.andThen(
        Sessions.renew(store, session),
        requestUnderSession(store, label, waiting, makeRequest, cancelRequest)
      )
    const steps = outsideLocks(makeRequest(requester, fiber))
    const limited: Effect.Effect<A | undefined, E | LockError, Id> =
      deadline?.limitCalls(
        Effect.onExitPrimitive(steps, (exit) => void (exitOfSteps = exit)),
        engine.grace
      ) ?? steps
    return Effect.matchCauseEffect(
      restore(retriesInOutages && engine.sync === undefined ? withOutageRetries(limited) : limited),
      {
        // A lost session stays in the store for a while, and its request may still be granted. Such a grant is worthless,
        // so the request queues again. The cleanup of the lost session releases the old grant.
        onSuccess: (found): Effect.Effect<A, E | LockError | StoreError, Id> =>
          found === undefined || mustQueueAgain() ? queueAgain() : Effect.succeed(found),
        onFailure: (cause): Effect.Effect<A, E | LockError | StoreError, Id> => {
          requester.local?.leave()
          const failed = Effect.failCause(cause)
          const undone = client === undefined ? Effect.onExit(failed, undo) : failed
          // Only a lost position leads to `queueAgain`. Any other failure is rethrown.
          return undone.pipe(
            Effect.catchIf(hasLostPosition, () => Effect.void),
            Effect.flatMap(queueAgain)
          )
        }
      }
    )
  }
  const request = Effect.withFiber((fiber) => {
    const refused =
      refuseInTransaction(fiber, `The request for ${label}`, lockOutside) ?? refuseInWorkflow(fiber, label)
    if (refused !== undefined) return refused
    const current = Sessions.currentIn(fiber.context, store)
    const opened: Effect.Effect<Sessions.Session, LockError | StoreError, Id> = Exit.isExit(current)
      ? current
      : restore(deadline?.limitCalls(current, Context.getUnsafe(fiber.context, store).engine.grace) ?? current)
    return Effect.flatMapEager(opened, (session) => requestUnder(session, fiber))
  })
  return retriesInOutages ? retryWhole(store, request) : request
}
