/**
 * The client's side of all locks over RPC: it requests, holds and releases them.
 *
 * A server never cancels a request by itself, because the client may come back for it on another connection. So the
 * client must end each request, even one that has failed or was interrupted. If it can't, it ends its session.
 *
 * A holder sends its release, and does not wait for the response. A later request that waits for the lock works
 * whenever that release takes effect. But `status`, or a request with `ifFree`, could still see the lock as held. Such
 * calls first wait for the responses to pending releases (`afterReleases`).
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import {
  checkDeclaration,
  Guard,
  heldLocksWith,
  holdInScope,
  lockLost,
  maxListedLocks,
  onlyInStep,
  ownerOf,
  type RequestDeadline,
  requestOptionNames,
  type Restore,
  SessionLost,
  withDeadline
} from "@weft/domain/internal/client"
import type * as Lock from "@weft/domain/Lock"
import type { StoreError } from "@weft/domain/StoreError"
import { typeId } from "@weft/domain/core/typeId"
import { sharedByCopies } from "@weft/domain/internal/copies"
import type { ClientSession } from "../../client/ClientSession.ts"
import { outsideRemoteLocks, type RemoteFence } from "../../client/fences.ts"
import { pinnedTo, type OwnConnection } from "../../client/ownConnection.ts"
import { beginWait } from "../../client/outageRetries.ts"
import type { Remote, RemoteShape } from "../../client/Remote.ts"
import type { CallId } from "../../protocol/calls/callId.ts"
import type { FenceName } from "../../protocol/calls/sessionHeaders.ts"
import type { Grant, LockRequest } from "./fields.ts"
import { closedError } from "@weft/domain/internal/errors"

export type Failure = Lock.LockError | StoreError

/**
 * Something in a store that has a wait queue of requests: a lock tree, a lock with modes, or a barrier. It is not a
 * `DQueue`.
 */
export interface Queue {
  readonly connection: OwnConnection
  /** Key of the store's service. */
  readonly store: string
  readonly kind: FenceName["kind"]
  /** The name in messages, such as `lock tree "desk"`. It is unique within the store. */
  readonly label: string
  /** The requested paths, if this is a lock tree. */
  readonly nodes?: ReadonlyArray<string>
  readonly release: (payload: {
    readonly kind: FenceName["kind"]
    readonly id: CallId
  }) => Effect.Effect<void, StoreError, Remote>
}

/** What a request needs to send its calls. */
export interface Requester {
  readonly remote: RemoteShape
  readonly session: ClientSession
  readonly id: CallId
}

/** Sends a request. `None`: the lock is not free. */
export type SendRequest<A> = (request: LockRequest) => Effect.Effect<Option.Option<A>, Failure, Remote>

export interface Options extends Lock.RequestOptions {
  readonly ifFree: boolean
  readonly restore: Restore
  readonly deadline?: RequestDeadline | undefined
}

/**
 * Whether a request waits without any limit. Such a request also survives an outage that ends its session, or that
 * keeps the session from opening: it asks again under a new one.
 */
const retriesInOutages = ({ ifFree, timeout }: Options): boolean => !ifFree && timeout === undefined

/** The maximum number of sessions that a request tries, if the store keeps reporting that its session has ended. */
const maxSessions = 3

/** Ends a request in the background. */
const endRequest = ({ kind, release }: Queue, { id, remote, session }: Requester): Fiber.Fiber<unknown, unknown> =>
  session.settle(Effect.map(pinnedTo(remote, release({ kind, id })), () => session.requests.release(id)))

/** The releases of each connection that have no response yet. */
const pendingReleases = sharedByCopies(
  "releasing",
  () => new WeakMap<RemoteShape, Set<Fiber.Fiber<unknown, unknown>>>()
)

/** Sends the release of the lock that a request has acquired. */
export const release = (queue: Queue, requester: Requester): Effect.Effect<void> =>
  Effect.sync(() => {
    const pending = pendingReleases.get(requester.remote) ?? new Set()
    const fiber = endRequest(queue, requester)
    pendingReleases.set(requester.remote, pending.add(fiber))
    fiber.addObserver(() => pending.delete(fiber))
  })

/**
 * Waits until all earlier releases of this connection have a response, and then makes the call. The call does not
 * depend on the caller's locks.
 */
export const afterReleases = <A, E>(
  connection: OwnConnection,
  call: Effect.Effect<A, E, Remote>
): Effect.Effect<A, E | StoreError, Remote> =>
  Effect.flatMap(connection, (remote) => {
    const pending = pendingReleases.get(remote)
    return outsideRemoteLocks(pending?.size ? Effect.andThen(Fiber.awaitAll([...pending]), call) : call)
  })

type Caller = Parameters<typeof heldLocksWith>[0]

/** Returns the stamps of the caller's locks in a queue, or of the first `max` of them. */
export const heldStampsOf = (caller: Caller, session: ClientSession, { label }: Queue, max = Infinity) => {
  const isInQueue = (held: object): held is RemoteHold =>
    RemoteHold.is(held) && held.session === session && held.label === label && held.isHeld()
  return heldLocksWith(caller, () => [label], isInQueue, max).map(({ name }) => name.stamp)
}

/**
 * Adds the caller's locks to a request. Only a request that waits needs them, for the search for deadlocks. So if they
 * are many, this first asks for the lock without them, in case it is free.
 */
const listingHeldLocks =
  <A>(ask: SendRequest<A>, stampsOf: (max?: number) => LockRequest["holding"]): SendRequest<A> =>
  (request) => {
    if (request.ifFree) return ask(request)
    const holding = stampsOf(maxListedLocks + 1)
    if (holding.length <= maxListedLocks) return ask({ ...request, holding })
    return Effect.flatMap(ask({ ...request, ifFree: true }), (found) =>
      Option.isSome(found) ? Effect.succeed(found) : ask({ ...request, holding: stampsOf() })
    )
  }

/** Turns `SessionLost` into the error for a lost lock. */
export const asLockLost = <A, E, R>({ label, nodes }: Queue, self: Effect.Effect<A, E | SessionLost, R>) =>
  Effect.mapError(self, (error) => (SessionLost.is(error) ? lockLost(label, nodes) : error))

/**
 * Sends a request with a time limit. The client measures that time, because a server would start it anew with each
 * retry. When the time is over, the client asks once more whether the lock is free. Otherwise a request with a limit
 * shorter than a round trip could never get even a free lock.
 */
const askWithDeadline = <A>(
  connection: OwnConnection,
  ask: SendRequest<A>,
  request: LockRequest,
  deadline: RequestDeadline
) =>
  Effect.timeoutOrElse(beginWait(connection, ask(request)), {
    duration: deadline.leftMillis,
    orElse: () =>
      Effect.flatMap(
        Effect.timeoutOption(afterReleases(connection, ask({ ...request, ifFree: true })), timeoutsOf().failoverMillis),
        Option.match({
          onNone: () => deadline.failNoResponse,
          onSome: (last) => (Option.isSome(last) ? Effect.succeed(last) : deadline.failWaiting)
        })
      )
  })

/**
 * Makes a request under the connection's session. If it has a result, the caller must `release` it. Call this in an
 * uninterruptible region. `sessions` counts the sessions that the request has tried, including this one.
 */
export const request = <A>(
  queue: Queue,
  ask: SendRequest<A>,
  options: Options,
  sessions = 1
): Effect.Effect<Option.Option<readonly [A, Requester]>, Failure, Remote> =>
  Effect.gen(function* () {
    const { deadline, ifFree, restore } = options
    const { connection } = queue
    const remote = yield* connection
    const session = yield* remote.session(queue.store)
    const requester = { remote, session, id: session.requests.next() }
    const fiber = yield* Effect.fiber
    const caller = { id: fiber.id, context: fiber.context }
    const fields = { id: requester.id, holding: [], owner: options.owner ?? ownerOf(session, fiber), ifFree }
    const send = listingHeldLocks(ask, (max) => heldStampsOf(caller, session, queue, max))
    const asked = ifFree
      ? afterReleases(connection, send(fields))
      : deadline === undefined
        ? beginWait(connection, send(fields))
        : askWithDeadline(connection, send, fields, deadline)
    const calls = session.run(outsideRemoteLocks(asked))
    const attempt = Effect.onError(restore(deadline?.limitCalls(calls, session.connection.grace) ?? calls), () =>
      session.withinGrace(endRequest(queue, requester))
    )
    return yield* Effect.matchEffect(attempt, {
      onSuccess: (found) => {
        // End the request even though it got nothing. A late copy of it may still be on its way, and could take the
        // lock.
        if (Option.isNone(found)) endRequest(queue, requester)
        return Effect.succeed(Option.map(found, (value) => [value, requester] as const))
      },
      onFailure: (error): ReturnType<typeof request<A>> => {
        if (!SessionLost.is(error)) return Effect.fail(error)
        if (remote.outages.owner.isClosed()) return Effect.fail(closedError())
        const mayAskAgain = session.isEndedByStore ? sessions < maxSessions : retriesInOutages(options)
        // The session has ended, so ask again under a new one. A barrier is the exception: it may have counted the
        // first arrival already.
        return mayAskAgain && queue.kind !== "barrier"
          ? request(queue, ask, options, session.isEndedByStore ? sessions + 1 : 1)
          : Effect.fail(lockLost(queue.label, queue.nodes))
      }
    })
  }).pipe((self) => (retriesInOutages(options) ? beginWait(queue.connection, self) : self))

/** A lock that a client holds. */
export class RemoteHold<G extends Grant = Grant> extends Guard<never> implements RemoteFence {
  static readonly is = typeId(this, "RemoteHold")
  readonly queue: Queue
  readonly requester: Requester
  readonly session: ClientSession
  readonly name: FenceName
  readonly grant: G
  readonly engine = undefined
  readonly location: string
  readonly actionKey: string

  constructor(queue: Queue, grant: G, requester: Requester) {
    super(queue.label)
    this.queue = queue
    this.grant = grant
    this.location = grant.location
    this.actionKey = grant.actionKey
    this.requester = requester
    this.session = requester.session
    this.name = { ...requester.session.name, kind: queue.kind, stamp: grant.stamp }
  }

  get release(): Effect.Effect<void> {
    return Effect.suspend(() => {
      this.released = true
      return release(this.queue, this.requester)
    })
  }

  /** See `heldLocks.ts`. */
  tags(): ReadonlyArray<string> {
    return [this.label]
  }

  protected override get heldNodes() {
    return this.queue.nodes
  }

  mayBeLost(): boolean {
    return this.session.mayBeOver()
  }

  get confirm(): Effect.Effect<boolean> {
    return Effect.map(this.session.confirm, (isOpen) => isOpen && this.isHeld())
  }
}

const take = <G extends Grant>(queue: Queue, ask: SendRequest<G>, options: Options) =>
  Effect.map(
    Effect.andThen(
      onlyInStep(queue.label),
      withDeadline(queue.label, options.timeout, (deadline) => request(queue, ask, { ...options, deadline }))
    ),
    Option.map(([grant, requester]) => new RemoteHold(queue, grant, requester))
  )

/** Waits for a lock. Call this in an uninterruptible region. */
export const acquire = <G extends Grant>(
  queue: Queue,
  ask: SendRequest<G>,
  options: Lock.RequestOptions,
  restore: Restore
) =>
  // `getOrThrow` is safe, because only a request with `ifFree` can end without a lock.
  Effect.map(take(queue, ask, { ...options, ifFree: false, restore }), Option.getOrThrow)

/** Makes a lock. `toHold` converts the held lock to the result of `scoped`. */
export const lockOf = <H extends Lock.Hold<Remote>>(
  queue: Queue,
  ask: SendRequest<Grant>,
  options: Lock.RequestOptions = {},
  toHold: (held: RemoteHold) => H
) =>
  ({
    withLock: (self) =>
      Effect.uninterruptibleMask((restore) =>
        Effect.flatMap(acquire(queue, ask, options, restore), (held) => held.run(self, restore))
      ),
    withLockIfFree: (self) =>
      Effect.uninterruptibleMask((restore) =>
        Effect.flatMap(take(queue, ask, { ...options, ifFree: true, restore }), (held) =>
          Option.isNone(held) ? Effect.succeedNone : Effect.asSome(held.value.run(self, restore))
        )
      ),
    scoped: Effect.map(
      holdInScope(
        (restore) => acquire(queue, ask, options, restore),
        (held) => held.release
      ),
      toHold
    )
  }) satisfies Lock.AnyLock<Remote>

/** Makes a lock that has no upgrade and no downgrade. */
export const anyLock = (queue: Queue, ask: SendRequest<Grant>, options?: Lock.RequestOptions): Lock.AnyLock<Remote> => {
  checkDeclaration("A lock", options, requestOptionNames)
  return lockOf(queue, ask, options, (held) => ({ token: held.grant.token, guard: (self) => held.guard(self) }))
}
