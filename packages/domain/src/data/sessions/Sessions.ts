/**
 * Sessions detect processes that have died, and release what they held.
 *
 * A process keeps its session alive by a heartbeat every quarter of a lease. Every process with a session also
 * *observes* the others. If a session's heartbeat does not change for a lease, the observer removes that session. The
 * observer measures by its own monotonic clock, and counts only time in which the store answers. The removal conflicts
 * if a heartbeat has arrived after all (`SessionWatch.ts`).
 *
 * Whatever must be released when a session ends (queue items in progress, lock requests) is recorded as a cleanup
 * action. Any process may run it after the session has ended.
 *
 * The session that a process shares closes once it has held nothing for a lease, so an idle process sends nothing. The
 * next use opens another one. If only the workers of job queues have used it, it closes as soon as they all rest.
 *
 * Safety doesn't depend on clocks. All requests under a session read its `exists` cell, so a process that was paused
 * beyond its lease can't commit anything more under it.
 *
 * A session belongs to the epoch in which it opened. A store in a new epoch may have lost releases, so it may show
 * locks and items that the process no longer holds. The process therefore ends its work under the session, and closes
 * the session. Other processes still wait for the lease, because a holder that can't reach the store goes on working
 * until then.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import * as Scope from "effect/Scope"
import { sharedByCopies, otherVersion, weftVersion } from "../../backend/copies.ts"
import { unavailable } from "../../backend/errors.ts"
import { IsPatient } from "../../backend/Outages.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "../../backend/time/timers.ts"
import type { Cell } from "../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { tokenAt, type TokenOrigin } from "../../core/locks/TokenRules.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import { refuseDuringRestore } from "../../stm/store/restoreMarker.ts"
import { Store } from "../../stm/store/Store.ts"
import { HolderSessions } from "../../stm/client/cutOff.ts"
import { withDefaultPolicy } from "../../stm/client/Policy.ts"
import { SessionNames } from "../../backend/SessionNames.ts"
import type { Engine } from "../../stm/engine/Engine.ts"
import type { StoreKey, StoreShape } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { assume } from "../../stm/reads/guesses.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { versioned } from "../../stm/operations/withVersion.ts"
import { runCleanup } from "./afterSession.ts"
import { Fences } from "../../stm/fences/LockFences.ts"
import { Renewals } from "./Renewals.ts"
import { leaseOf, OfClient, type Session } from "./sessionContext.ts"
import { Lease, newEpoch, Owner, SessionEnd } from "./SessionEnd.ts"
import * as sessionOps from "./sessionOps.ts"
import { watchOf } from "./SessionWatch.ts"

export type { Session } from "./sessionContext.ts"
export { Lease, Owner } from "./SessionEnd.ts"

export { remove, runCleanup } from "./afterSession.ts"

/** Returns whether the session still exists. Adds it to the read set. */
export const exists = (tx: TxView, session: Session): boolean => Cells.isOpen(tx, session)

/** Adds a cleanup action, to run when the session ends. `name` must be unique within the session. */
export const addCleanup = (tx: TxView, session: Session, name: Key, cleanup: Cells.CleanupAction): void =>
  tx.set(Cells.cleanupPrefix(session.id) + name, Cells.cleanupValue(cleanup))

/** Returns the cleanup action with this name. */
export const cleanupAt = (tx: TxView, session: Session, name: Key): Cells.CleanupAction | undefined => {
  const value = tx.get(Cells.cleanupPrefix(session.id) + name)
  return value === undefined ? undefined : Cells.cleanupOf(value)
}

/** Removes a cleanup action without running it. */
export const dropCleanup = (tx: TxView, session: Session, name: Key): void =>
  tx.delete(Cells.cleanupPrefix(session.id) + name)

class OpenSession extends SessionEnd implements Session {
  readonly leaseMillis: number
  readonly existsKey: Key
  readonly existsCell: Cell
  readonly renewals: Renewals
  readonly epoch: number
  readonly firstToken: number
  readonly #engine: Engine
  readonly #origin: TokenOrigin

  constructor(
    id: string,
    leaseMillis: number,
    engine: Engine,
    origin: TokenOrigin,
    renewals: Renewals,
    existsCell: Cell
  ) {
    super(id)
    this.renewals = renewals
    this.epoch = epochOf(origin.version)
    this.firstToken = origin.token
    this.#engine = engine
    this.#origin = origin
    this.leaseMillis = leaseMillis
    this.existsKey = Cells.existsKey(id)
    this.existsCell = existsCell
  }

  #names = 0

  /**
   * Whether the owner has closed the session while it still had its lease. The work that this interrupts is then not to
   * blame, and does not count as a crash. If the lease was lost first, a handler may have blocked the process.
   */
  isStopped = false

  /** Whether the store is known to have nothing of the session any more. */
  isRemoved = false

  /**
   * Whether only workers have used the session. They check in each commit that it still exists. Other callers of `current`
   * may rely on the lease for which it stays open after a use.
   */
  isOnlyOfWorkers = true

  /** Opens when a worker begins to rest. */
  readonly shiftEnded = Latch.makeUnsafe()

  noteUseBy(isWorker: boolean): this {
    this.noteUse()
    this.isOnlyOfWorkers &&= isWorker
    return this
  }

  mayClose(): boolean {
    return !(this.isOnlyOfWorkers ? this.isPinned() : this.isInUse())
  }

  stop(): void {
    this.isStopped = !this.isLost()
    this.end("it was closed")
  }

  isOutdated = (): boolean => this.#engine.epoch > this.epoch

  tokenAt = (version: Version): number | undefined =>
    epochOf(version) === this.epoch ? tokenAt(this.#origin, version) : undefined

  /**
   * If the session has ended because of a new epoch, waits until the work under it has stopped, at most for a lease.
   * Closing the session releases its locks, and their next holder must not overlap with that work.
   */
  readonly awaitWork: Effect.Effect<void> = Effect.suspend(() =>
    this.isOutdated() ? Effect.asVoid(Effect.timeoutOption(this.idle, this.leaseMillis)) : Effect.void
  )

  uniqueName = (): Key => encodePart(this.#names++)

  mayHaveExpired = (): boolean => this.renewals.isOverdue()

  readonly longestBlock: Effect.Effect<number> = Effect.sync(() => this.renewals.longestBlock())
}

/** Opens a session until the scope closes. From then on this process observes the others. */
export const make = <Id = Store>(options?: {
  readonly store?: StoreKey<Id> | undefined
  readonly lease?: Duration.Input | undefined
  /**
   * The id of the session, for servers that hold sessions for clients. It must be ASCII, and never have been used
   * before. Default: a random id.
   */
  readonly id?: string | undefined
}): Effect.Effect<Session, StoreError, Id | Scope.Scope> =>
  openSession((options?.store ?? Store) as StoreKey<Id>, options?.lease, options?.id)

const openSession = <Id>(
  store: StoreKey<Id>,
  lease: Duration.Input | undefined,
  givenId?: string
): Effect.Effect<OpenSession, StoreError, Id | Scope.Scope> =>
  Effect.gen(function* () {
    const { engine }: StoreShape = yield* store
    const leaseMillis = yield* leaseOf(lease ?? (yield* Lease), engine.backend.capabilities.failoverMillis)
    const id = givenId ?? Cells.ownPrefix(engine.user) + (yield* yield* SessionNames)
    const name = yield* Owner
    const clock = yield* Clock.Clock
    let sinceMillis = 0
    const { value: origin, version } = yield* versioned(store, "session.open", (tx) => {
      sessionOps.prefetchOpening(tx)
      refuseDuringRestore(tx)
      const origin = sessionOps.tokenOrigin(tx, Number(clock.currentTimeNanosUnsafe() / 1000n))
      sessionOps.open(tx, id, leaseMillis, name, engine.nowMillis(clock))
      // The lease counts from here, after the reads, so that their round trips don't use up a part of it.
      sinceMillis = Number(clock.monotonicTimeNanosUnsafe()) / 1e6
      return origin
    })
    const renewals = new Renewals({ clock, leaseMillis, sinceMillis, asksAfterPause: true })
    const existsCell = { value: Cells.existsValue(leaseMillis, name), version }
    const session = new OpenSession(id, leaseMillis, engine, origin, renewals, existsCell)
    // Closing waits only so long for the store. If the session stays behind, another process removes it after its
    // lease.
    yield* Effect.addFinalizer(() => {
      if (session.isRemoved) return Effect.void
      const closing = Effect.ignore(Effect.timeoutOption(close(store, session), leaseMillis))
      return engine.grace.waitUnlessDown(closing)
    })
    // With `HolderSessions`, a heartbeat stops waiting for the outcome of its commit once the session has ended.
    const heartbeats = Effect.provideService(sendHeartbeats(store, engine, session), HolderSessions, [session])
    yield* Effect.forkScoped(inBackground(heartbeats))
    yield* Effect.addFinalizer(() => Effect.sync(() => session.stop()))
    yield* watchOf(engine, store).during(id, leaseMillis)
    yield* Effect.forkScoped(inBackground(closeInNewEpoch(store, engine, session)))
    return session
  })

const close = <Id>(store: StoreKey<Id>, session: OpenSession): Effect.Effect<void, StoreError, Id> =>
  Effect.flatMap(
    Operation.make(store, "session.close", (tx) =>
      sessionOps.closeOwn(tx, session.id, session.isStopped || session.isOutdated())
    ),
    (hasActions) => (hasActions ? runCleanup(store, session.id) : Effect.void)
  )

/**
 * Ends and closes a session when the store begins a new epoch. If the store does not answer then, the session expires
 * like that of a dead process.
 */
const closeInNewEpoch = <Id>(store: StoreKey<Id>, engine: Engine, session: OpenSession) =>
  Effect.gen(function* () {
    yield* engine.awaitEpochAfter(session.epoch)
    session.end(newEpoch)
    yield* session.awaitWork
    yield* Effect.ignore(close(store, session))
  })

/**
 * Sends heartbeats until the session ends, or none is acknowledged for a lease. A heartbeat assumes the session's cell
 * instead of reading it, so it needs one round trip.
 */
const sendHeartbeats = <Id>(
  store: StoreKey<Id>,
  engine: Engine,
  session: OpenSession
): Effect.Effect<void, never, Id> => {
  let sent = 0
  const heartbeat = Effect.clockWith((clock) => {
    const count = ++sent
    return Operation.make(store, "session.heartbeat", (tx) => {
      assume(tx, session.existsKey, session.existsCell)
      return sessionOps.heartbeat(tx, session.id, count, engine.nowMillis(clock))
    })
  })
  const isAcknowledged = Effect.match(heartbeat, {
    onFailure: () => false,
    onSuccess: (isOpen) => {
      if (!isOpen)
        session.end("another process removed it, because it sent no heartbeat for a lease or an administrator ended it")
      return isOpen
    }
  })
  const expired = Effect.map(session.renewals.run(isAcknowledged), () =>
    session.end(`the store did not acknowledge a heartbeat for ${session.leaseMillis} ms`)
  )
  return Effect.ignore(session.guard(expired))
}

/** Marks a shared session as ended, so the next use opens another one. */
export const renew = <Id>(store: StoreKey<Id>, session: Session): Effect.Effect<void, never, Id> =>
  Effect.map(store, ({ engine }: StoreShape) => {
    if (SessionEnd.is(session)) session.end("another process removed it")
    const sharedSession = shared.get(engine)
    if (sharedSession?.session === session) sharedSession.session = undefined
  })

interface SharedSession {
  session: OpenSession | undefined
  /** Set while a commit that closes `session` is in flight. Callers wait for its outcome. */
  closing: Latch.Latch | undefined
  /** Closes the newest session. After that session is lost, this is run once its successor has opened. */
  close: Effect.Effect<void> | undefined
  opening: Effect.Effect<OpenSession, StoreError> | undefined
}

const shared = sharedByCopies("sessions", () => new WeakMap<Engine, SharedSession>())

/**
 * Returns the session that this process shares for all its work in a store. It is opened at the first use, and again
 * after its end. It closes with the store, or when it has held nothing for a lease (`Session.pin`). In a server's handler
 * of a call with a session, returns that of the client.
 */
export const current = <Id>(store: StoreKey<Id>): Effect.Effect<Session, StoreError, Id> =>
  Effect.withFiber(({ context }) => currentIn(context, store))

/** Like `current`, for a worker of a job queue. Unless the worker pins the session, that may close at any time. */
export const ofWorker = <Id>(store: StoreKey<Id>): Effect.Effect<Session, StoreError, Id> =>
  Effect.withFiber(({ context }) => currentIn(context, store, true))

/** Closes the shared session in the background, if only workers have used it and it holds nothing. */
export const closeAfterShift = <Id>(store: StoreKey<Id>): Effect.Effect<void, never, Id> =>
  Effect.map(store, ({ engine }: StoreShape) => {
    const session = shared.get(engine)?.session
    if (session?.isOnlyOfWorkers === true) session.shiftEnded.openUnsafe()
  })

/** Returns the lease that the shared session has, or would get now. */
export const sharedLeaseMillis = Effect.fnUntraced(function* <Id>(store: StoreKey<Id>) {
  const { engine }: StoreShape = yield* store
  const session = shared.get(engine)?.session
  if (session?.isLost() === false) return session.leaseMillis
  return yield* leaseOf(yield* Lease, engine.backend.capabilities.failoverMillis)
})

/** Like `current`, for a caller whose context is at hand. Returns an `Exit` if there is nothing to wait for. */
export const currentIn = <Id>(
  context: Context.Context<never>,
  store: StoreKey<Id>,
  isWorker = false
): Effect.Effect<Session, StoreError, Id> => {
  const ofClient = Context.get(context, OfClient)
  if (ofClient?.store.key === store.key) return ofClient.session
  const { engine } = Context.getUnsafe(context, store)
  if (engine.weftVersion !== weftVersion) return Effect.fail(otherVersion("the store", engine.weftVersion))
  let sharedSession = shared.get(engine)
  if (sharedSession === undefined) {
    sharedSession = { session: undefined, closing: undefined, close: undefined, opening: undefined }
    shared.set(engine, sharedSession)
  }
  const { closing, session } = sharedSession
  session?.noteUseBy(isWorker)
  if (closing !== undefined) return Effect.flatMap(closing.await, () => currentIn(context, store, isWorker))
  if (session !== undefined && !session.isLost()) return Effect.succeed(session)
  if (engine.isClosing) return Effect.fail(engine.closedError())
  sharedSession.opening ??= openShared(engine, store, sharedSession, context)
  return Effect.map(sharedSession.opening, (opened) => opened.noteUseBy(isWorker))
}

/**
 * Closes the shared session if it holds nothing. One transaction checks and closes, so it conflicts with a request that
 * takes something under the session.
 */
const closeIfEmpty = <Id>(store: StoreKey<Id>, sharedSession: SharedSession, session: OpenSession) => {
  const closing = Latch.makeUnsafe()
  let isClosing = false
  const closeEmpty = Operation.make(store, "session.rest", (tx) => {
    // A read below may end this run of the function early.
    isClosing = false
    isClosing = session.mayClose() && sessionOps.closeIfEmpty(tx, session.id)
    if (isClosing) sharedSession.closing = closing
  })
  const closed = Effect.onExit(closeEmpty, (exit) =>
    Effect.sync(() => {
      session.isRemoved = isClosing && Exit.isSuccess(exit)
      // A commit that fails may have taken effect, so the session ends then, too.
      if (isClosing) session.stop()
      if (sharedSession.closing === closing) sharedSession.closing = undefined
      closing.openUnsafe()
    })
  )
  return Effect.ignore(closed)
}

/** Closes the shared session once it has held nothing for a lease, or after a shift. */
const closeWhenUnused = Effect.fnUntraced(function* <Id>(
  store: StoreKey<Id>,
  engine: Engine,
  sharedSession: SharedSession,
  session: OpenSession,
  scope: Scope.Closeable
) {
  const tryClose = Effect.suspend(() => closeIfEmpty(store, sharedSession, session))
  const unused = Effect.raceFirst(session.untilUnused(session.leaseMillis), session.shiftEnded.await)
  const untilClosed = Effect.forever(Effect.all([unused, session.shiftEnded.close, tryClose]))
  yield* Effect.ignore(session.guard(untilClosed))
  // The session may also have been lost. Either way, the process goes on watching until the store has no session. So
  // a dead process is removed even if all others hold their sessions only briefly.
  watchOf(engine, store).whileAnyExists(yield* Clock.Clock)
  watchOf(engine, store).disown(session.id)
  if (session.isRemoved) engine.fork(Scope.close(scope, Exit.void))
})

/**
 * Opens the shared session in a fiber of the engine, not in that of the first caller. That caller may be interrupted
 * while others still wait for the session.
 */
const openShared = <Id>(
  engine: Engine,
  store: StoreKey<Id>,
  sharedSession: SharedSession,
  context: Context.Context<never>
): Effect.Effect<OpenSession, StoreError> => {
  const result: Deferred.Deferred<OpenSession, StoreError> = Deferred.makeUnsafe()
  const open = Effect.flatMap(Scope.fork(engine.scope), (scope) =>
    Effect.onExit(Scope.provide(openSession(store, undefined), scope), (exit) => {
      if (exit._tag === "Failure") return Scope.close(scope, Exit.void)
      const closeLost = sharedSession.close
      sharedSession.close = Effect.andThen(exit.value.awaitWork, Scope.close(scope, Exit.void))
      if (closeLost !== undefined) engine.fork(closeLost)
      return Effect.forkIn(inBackground(closeWhenUnused(store, engine, sharedSession, exit.value, scope)), scope)
    })
  ).pipe(
    // The first caller may hold locks. The session outlives them, so its heartbeats must not check these locks.
    Effect.provideService(Fences, []),
    Effect.provideService(HolderSessions, []),
    Effect.provideService(IsPatient, false),
    // After `CommitUnknown` the session may exist, but it holds nothing, and will expire. The caller's own work has not
    // begun, so it gets `Unavailable` instead.
    Effect.mapError((cause) =>
      cause.mayHaveTakenEffect
        ? unavailable("The store did not confirm a new session. Nothing was taken. Try again.", { cause })
        : cause
    ),
    Effect.onExit((exit) =>
      Effect.sync(() => {
        sharedSession.opening = undefined
        if (exit._tag === "Success") sharedSession.session = exit.value
        // Only closing the store interrupts the engine's fibers, so the callers get that error.
        Deferred.doneUnsafe(result, Exit.hasInterrupts(exit) ? Exit.fail(engine.closedError()) : exit)
      })
    )
  )
  // The cast is right: the caller's context has the store, and nothing else is required.
  engine.fork(Effect.provideContext(open, withDefaultPolicy(context) as Context.Context<Id>))
  return Deferred.await(result)
}
