/**
 * Sessions detect processes that have died, and release what they held.
 *
 * A process keeps its session alive by a heartbeat every quarter of a lease. Every process with a session also
 * *observes* the others. If a session's heartbeat does not change for a lease, the observer removes that session. The
 * observer measures by its own monotonic clock, and counts only time in which the store responds. The removal conflicts
 * if a heartbeat has arrived after all (`SessionWatch.ts`).
 *
 * Whatever must be released when a session ends (queue items in progress, lock requests) is recorded as a cleanup
 * action. Any process may run it after the session has ended.
 *
 * All work of a process uses one *shared session*. It closes once it has held nothing for a lease, so an idle process
 * sends nothing. The next use opens a new session. If only the workers of job queues have used the session, it closes
 * as soon as they have all parked. A worker may piggyback the opening and closing on its own commits (`withOpening`,
 * `withClosing`).
 *
 * Safety doesn't depend on clocks. All requests under a session read its `exists` cell, so a process that was paused
 * beyond its lease can't commit anything more under it.
 *
 * A session belongs to the epoch in which it opened. A store in a new epoch may have lost releases, so it may show
 * locks and items that the process no longer holds. The process therefore ends its work under the session, and closes
 * the session. Other processes still wait for the lease, because a holder that can't reach the store continues to work
 * until then.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import { CurrentLogAnnotations } from "effect/References"
import * as Scope from "effect/Scope"
import { untraced, untracedContext } from "../../backend/untraced.ts"
import { sharedByCopies, otherVersion, weftVersion } from "../../backend/copies.ts"
import { unavailable } from "../../backend/errors.ts"
import { RetriesInOutages } from "../../backend/Outages.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "../../backend/time/timers.ts"
import type { Cell } from "../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { tokenAt, type TokenOrigin } from "../../core/locks/TokenRules.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import { releaseInBackground } from "../../stm/run/eventually.ts"
import { Store } from "../../stm/store/Store.ts"
import { HolderSessions } from "../../stm/client/cutOff.ts"
import { withDefaultPolicy } from "../../stm/client/Policy.ts"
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
import { makeDraft, type SessionDraft } from "./SessionDraft.ts"
import { Lease, newEpoch, SessionEnd } from "./SessionEnd.ts"
import * as sessionOps from "./sessionOps.ts"
import { watchOf } from "./SessionWatch.ts"

export type { Session } from "./sessionContext.ts"
export { Lease, Owner } from "./SessionEnd.ts"

export { remove, runCleanup } from "./afterSession.ts"

/** Returns whether the session still exists. Adds it to the read set. */
export const exists = (tx: TxView, session: Cells.SessionRef): boolean => Cells.isOpen(tx, session)

/** Adds a cleanup action, to run when the session ends. `name` must be unique within the session. */
export const addCleanup = (tx: TxView, session: Cells.SessionRef, name: Key, cleanup: Cells.CleanupAction): void =>
  tx.set(Cells.cleanupPrefix(session.id) + name, Cells.cleanupValue(cleanup))

/** Returns the cleanup action with this name. */
export const cleanupAt = (tx: TxView, session: Session, name: Key): Cells.CleanupAction | undefined => {
  const value = tx.get(Cells.cleanupPrefix(session.id) + name)
  return value === undefined ? undefined : Cells.cleanupOf(value)
}

/** Removes a cleanup action without running it. */
export const dropCleanup = (tx: TxView, session: Cells.SessionRef, name: Key): void =>
  tx.delete(Cells.cleanupPrefix(session.id) + name)

const removedByOther =
  "another process removed it, because it sent no heartbeat for a lease or an administrator ended it"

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
   * Whether the owner has closed the session while it still had its lease. The work that this interrupts then does not
   * count as crashed. If the lease was lost first, a handler may have blocked the process.
   */
  isStopped = false

  /** Whether all cells of the session are known to be deleted. */
  isRemoved = false

  /** Set if the commit that closes the session has failed. It may still take effect, so no new work gets the session. */
  isRetired = false

  /**
   * Whether only workers have used the session. They check in each commit that it still exists. Other callers of
   * `current` may rely on it staying open for one lease after each use.
   */
  isOnlyOfWorkers = true

  private jobs = 0

  countJobs = (change: number): void => void (this.jobs += change)

  /** Whether the session is known to hold at most this many jobs. Only workers count their jobs. */
  holdsAtMost(jobs: number): boolean {
    return this.isOnlyOfWorkers && !this.isLost() && this.jobs <= jobs
  }

  /** Opens when a worker parks. */
  readonly activePeriodEnded = Latch.makeUnsafe()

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

  mayHaveExpired = (): boolean => this.renewals.isLeaseExpired()

  checkIfOverdue(): Effect.Effect<unknown> | undefined {
    if (!this.mayHaveExpired()) return undefined
    const check = Effect.map(this.#engine.backend.read({ keys: [this.existsKey], ranges: [] }), ({ cells }) => {
      if (cells[0] === undefined) this.end(removedByOther)
    })
    return Effect.ignore(this.guard(check))
  }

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
    const draft = yield* makeDraft(engine, lease, givenId)
    const { version } = yield* versioned(store, "session.open", draft.open)
    return yield* keepOpen(store, draft, version)
  })

/** Keeps a session alive until the scope closes. The commit at `version` has opened it. */
const keepOpen = <Id>(
  store: StoreKey<Id>,
  { id, leaseMillis, name, written }: SessionDraft,
  version: Version
): Effect.Effect<OpenSession, never, Id | Scope.Scope> =>
  Effect.gen(function* () {
    const { engine }: StoreShape = yield* store
    const clock = yield* Clock.Clock
    const { origin, sinceMillis } = written!
    const renewals = new Renewals({ clock, leaseMillis, sinceMillis, retriesAfterPause: true })
    const existsCell = { value: Cells.existsValue(leaseMillis, name), version }
    const session = new OpenSession(id, leaseMillis, engine, origin, renewals, existsCell)
    // Closing waits for the store only for a limited time. If the session stays behind, another process removes it
    // after its lease.
    yield* Effect.addFinalizer(() => {
      if (session.isRemoved) return Effect.void
      const runClosingTransaction = Effect.ignore(Effect.timeoutOption(close(store, session), leaseMillis))
      return engine.grace.waitUnlessDown(runClosingTransaction)
    })
    // With `HolderSessions`, a heartbeat stops waiting for the outcome of its commit once the session has ended.
    // It needs no `checkIfOverdue`, because it makes that check itself.
    const { isLost, whenLost } = session
    const heartbeats = Effect.provideService(sendHeartbeats(store, engine, session), HolderSessions, [
      { isLost, whenLost }
    ])
    yield* Effect.forkScoped(untraced(inBackground(heartbeats)))
    yield* Effect.addFinalizer(() => Effect.sync(() => session.stop()))
    yield* watchOf(engine, store).during(id, leaseMillis)
    yield* Effect.forkScoped(untraced(inBackground(closeInNewEpoch(store, engine, session))))
    return session
  })

const closeById = <Id>(
  store: StoreKey<Id>,
  id: string,
  isPlanned: () => boolean
): Effect.Effect<void, StoreError, Id> =>
  Effect.flatMap(
    Operation.make(store, "session.close", (tx) => sessionOps.closeOwn(tx, id, isPlanned())),
    (hasActions) => (hasActions ? runCleanup(store, id) : Effect.void)
  )

const close = <Id>(store: StoreKey<Id>, session: OpenSession): Effect.Effect<void, StoreError, Id> =>
  closeById(store, session.id, () => session.isStopped || session.isOutdated())

/**
 * Ends and closes a session when the store begins a new epoch. If the store does not respond then, the session expires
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
      if (!isOpen) session.end(removedByOther)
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
    const sharedSession = sharedSessions.get(engine)
    if (sharedSession?.session === session) sharedSession.session = undefined
  })

interface SharedSession {
  session: OpenSession | undefined
  /**
   * Set while a transaction may close `session`, or a worker's transaction may open it. Callers wait for the outcome.
   */
  changing: Latch.Latch | undefined
  /** Closes the newest session. After that session is lost, this is run once its successor has opened. */
  close: Effect.Effect<void> | undefined
  opening: Effect.Effect<OpenSession, StoreError> | undefined
  /**
   * Set from when a worker has failed to open the session, until a session is open. All callers then share `opening`.
   * In an outage, the workers would otherwise fail one after another while the rest wait, and each try would leave
   * taken jobs to requeue.
   */
  hasFailed?: boolean
}

const sharedSessions = sharedByCopies("sessions", () => new WeakMap<Engine, SharedSession>())

const sharedOf = (engine: Engine): SharedSession => {
  if (!sharedSessions.has(engine))
    sharedSessions.set(engine, { session: undefined, changing: undefined, close: undefined, opening: undefined })
  return sharedSessions.get(engine)!
}

const endChange = (sharedSession: SharedSession, changing: Latch.Latch): void => {
  if (sharedSession.changing === changing) sharedSession.changing = undefined
  changing.openUnsafe()
}

/**
 * Returns the session that this process shares for all its work in a store. It is opened at the first use, and again
 * after its end. It closes with the store, or when it has held nothing for a lease (`Session.pin`). While a server
 * handles a call that names a session, returns the client's session instead.
 */
export const current = <Id>(store: StoreKey<Id>): Effect.Effect<Session, StoreError, Id> =>
  Effect.withFiber(({ context }) => currentIn(context, store))

/** Like `current`, for a worker of a job queue. Unless the worker pins the session, that may close at any time. */
export const ofWorker = <Id>(store: StoreKey<Id>): Effect.Effect<Session, StoreError, Id> =>
  Effect.withFiber(({ context }) => currentIn(context, store, true))

/** Closes the shared session in the background, if only workers have used it and it holds nothing. */
export const closeAfterActivePeriod = <Id>(store: StoreKey<Id>): Effect.Effect<void, never, Id> =>
  Effect.map(store, ({ engine }: StoreShape) => {
    const session = sharedSessions.get(engine)?.session
    if (session?.isOnlyOfWorkers === true) session.activePeriodEnded.openUnsafe()
  })

/** Returns the lease that the shared session has, or would get now. */
export const sharedLeaseMillis = Effect.fnUntraced(function* <Id>(store: StoreKey<Id>) {
  const { engine }: StoreShape = yield* store
  const session = sharedSessions.get(engine)?.session
  if (session?.isLost() === false) return session.leaseMillis
  return yield* leaseOf(yield* Lease, engine.backend.capabilities.failoverMillis)
})

/** Like `current`, for a caller that already has its context. Returns an `Exit` if there is nothing to wait for. */
export const currentIn = <Id>(
  context: Context.Context<never>,
  store: StoreKey<Id>,
  isWorker = false
): Effect.Effect<Session, StoreError, Id> => {
  const ofClient = Context.get(context, OfClient)
  if (ofClient?.store.key === store.key) return ofClient.session
  const { engine } = Context.getUnsafe(context, store)
  if (engine.weftVersion !== weftVersion) return Effect.fail(otherVersion("the store", engine.weftVersion))
  const sharedSession = sharedOf(engine)
  const { changing, session } = sharedSession
  session?.noteUseBy(isWorker)
  if (changing !== undefined) return Effect.flatMap(changing.await, () => currentIn(context, store, isWorker))
  if (session !== undefined && !session.isLost()) return Effect.succeed(session)
  if (engine.isClosing) return Effect.fail(engine.closedError())
  sharedSession.opening ??= openShared(engine, store, sharedSession, context)
  return Effect.map(sharedSession.opening, (opened) => opened.noteUseBy(isWorker))
}

/** The shared session, for a worker that opens it in its own commit. */
export interface Opening extends Cells.SessionRef {
  readonly open: SessionDraft["open"]
  /** Returns the session, after `open` has committed at this version and has taken at most `jobs` jobs. */
  readonly confirm: (version: Version, jobs: number) => Effect.Effect<Session, StoreError>
}

/**
 * Runs `use` with the session of `ofWorker`. If there is none, `use` may open it, and other callers wait meanwhile. If it
 * fails before `confirm`, whatever it may have taken under the session is released.
 */
export const withOpening = <A, Id>(
  store: StoreKey<Id>,
  use: (session: Session | Opening) => Effect.Effect<A, StoreError, Id>
): Effect.Effect<A, StoreError, Id> =>
  Effect.uninterruptibleMask((restore) =>
    Effect.withFiber(({ context }) => {
      const { engine } = Context.getUnsafe(context, store)
      const sharedSession = sharedOf(engine)
      const { changing, hasFailed, opening, session } = sharedSession
      if (changing !== undefined) return restore(Effect.andThen(changing.await, withOpening(store, use)))
      if (hasFailed || opening !== undefined || session?.isLost() === false || engine.isClosing)
        return restore(Effect.flatMap(ofWorker(store), use))
      const ownLatch = (sharedSession.changing = Latch.makeUnsafe())
      const watch = watchOf(engine, store)
      let unconfirmed: SessionDraft | undefined
      const run = Effect.flatMap(makeDraft(engine), (draft) => {
        unconfirmed = draft
        watch.ignore(draft.id)
        const confirm = (version: Version, jobs: number) =>
          Effect.suspend(() => {
            if (engine.isClosing) return Effect.fail(engine.closedError())
            unconfirmed = undefined
            const kept = Effect.tap(keepOpen(store, draft, version), (it) => Effect.sync(() => it.countJobs(jobs)))
            const opened = (sharedSession.opening = openShared(engine, store, sharedSession, context, kept))
            endChange(sharedSession, ownLatch)
            return opened
          })
        return use({ id: draft.id, existsKey: draft.existsKey, open: draft.open, confirm })
      })
      return Effect.onExit(restore(run), (exit) => {
        if (Exit.isFailure(exit) && unconfirmed !== undefined) sharedSession.hasFailed = true
        endChange(sharedSession, ownLatch)
        if (Exit.isSuccess(exit) || unconfirmed?.written === undefined) return Effect.void
        watch.disown(unconfirmed.id, Context.get(context, Clock.Clock))
        return releaseInBackground(
          store,
          closeById(store, unconfirmed.id, () => true),
          exit
        )
      })
    })
  )

export type CloseIf = (tx: TxView, isWanted: boolean) => void

/**
 * Runs a transaction that may close the shared session. Each of its attempts must end with a call of `closeIf`, which
 * closes the session only if the session holds nothing. So the transaction conflicts with a request that takes
 * something under it. `ownJobs` is how many of the jobs counted by `countJobs` this transaction finishes, or turns out
 * not to take.
 */
export const withClosing = <A, Id>(
  store: StoreKey<Id>,
  { id }: Cells.SessionRef,
  ownJobs: number,
  transact: (closeIf: CloseIf) => Effect.Effect<A, StoreError, Id>
): Effect.Effect<A, StoreError, Id> =>
  Effect.flatMap(store, ({ engine }: StoreShape) => {
    const sharedSession = sharedOf(engine)
    const { session } = sharedSession
    if (session?.id !== id) return transact(() => {})
    const closeIfLastJobs = (closeIf: CloseIf) =>
      transact((tx, isWanted) => closeIf(tx, isWanted && session.holdsAtMost(ownJobs)))
    return runClosingTransaction(sharedSession, session, ownJobs, closeIfLastJobs, () => retire(sharedSession, session))
  })

/**
 * Stops giving new work to a session whose closing commit has failed. That commit may also have failed to complete its
 * jobs, so the session stays alive for them.
 */
const retire = (sharedSession: SharedSession, session: OpenSession): void => {
  if (sharedSession.session !== session) return
  session.isRetired = true
  sharedSession.session = sharedSession.close = undefined
}

/**
 * Runs a transaction that may close the session. Calls `onUnknownOutcome` if its closing commit fails, because that
 * commit may still have taken effect.
 */
const runClosingTransaction = <A, Id>(
  sharedSession: SharedSession,
  session: OpenSession,
  ownJobs: number,
  transact: (closeIf: CloseIf) => Effect.Effect<A, StoreError, Id>,
  onUnknownOutcome: () => void
) => {
  const ownLatch = Latch.makeUnsafe()
  let isClosing = false
  const closeIf = (tx: TxView, isWanted: boolean): void => {
    // A read below may end this run of the function early.
    isClosing = false
    isClosing =
      isWanted &&
      (sharedSession.changing ?? ownLatch) === ownLatch &&
      session.mayClose() &&
      sessionOps.closeIfEmpty(tx, session.id, session.holdsAtMost(ownJobs))
    if (isClosing) sharedSession.changing = ownLatch
  }
  return Effect.onExit(transact(closeIf), (exit) =>
    Effect.sync(() => {
      if (isClosing && Exit.isSuccess(exit)) {
        session.isRemoved = true
        session.stop()
      } else if (isClosing) onUnknownOutcome()
      endChange(sharedSession, ownLatch)
    })
  )
}

/** Closes the shared session once it has held nothing for a lease, or after its workers' active period. */
const closeWhenUnused = Effect.fnUntraced(function* <Id>(
  store: StoreKey<Id>,
  engine: Engine,
  sharedSession: SharedSession,
  session: OpenSession,
  scope: Scope.Closeable
) {
  const closeInOwnCommit = (closeIf: CloseIf) => Operation.make(store, "session.rest", (tx) => closeIf(tx, true))
  const tryClose = Effect.ignore(
    Effect.suspend(() => runClosingTransaction(sharedSession, session, 0, closeInOwnCommit, () => session.stop()))
  )
  const unused = Effect.raceFirst(session.untilUnused(session.leaseMillis), session.activePeriodEnded.await)
  const untilClosed = Effect.forever(Effect.all([unused, session.activePeriodEnded.close, tryClose]))
  yield* Effect.ignore(session.guard(untilClosed))
  watchOf(engine, store).disown(session.id, yield* Clock.Clock, session.isRemoved && session.isOnlyOfWorkers)
  if (session.isRemoved || session.isRetired) engine.fork(Scope.close(scope, Exit.void))
})

/**
 * Opens the shared session in a fiber of the engine, not in that of the first caller. That caller may be interrupted
 * while others still wait for the session.
 */
const openShared = <Id>(
  engine: Engine,
  store: StoreKey<Id>,
  sharedSession: SharedSession,
  context: Context.Context<never>,
  opened = openSession(store, undefined)
): Effect.Effect<OpenSession, StoreError> => {
  const result: Deferred.Deferred<OpenSession, StoreError> = Deferred.makeUnsafe()
  const open = Effect.flatMap(Scope.fork(engine.scope), (scope) =>
    Effect.onExit(Scope.provide(opened, scope), (exit) => {
      if (exit._tag === "Failure") return Scope.close(scope, Exit.void)
      const closePrevious = sharedSession.close
      sharedSession.close = Effect.andThen(exit.value.awaitWork, Scope.close(scope, Exit.void))
      if (closePrevious !== undefined) engine.fork(closePrevious)
      return Effect.forkIn(inBackground(closeWhenUnused(store, engine, sharedSession, exit.value, scope)), scope)
    })
  ).pipe(
    // The first caller may hold locks. The session outlives them, so its heartbeats must not check these locks.
    Effect.provideService(Fences, []),
    Effect.provideService(HolderSessions, []),
    Effect.provideService(RetriesInOutages, false),
    // The first caller may be a handler. What the session logs later is not about that handler's work.
    Effect.provideService(CurrentLogAnnotations, Context.get(engine.context, CurrentLogAnnotations)),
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
        if (exit._tag === "Success") {
          sharedSession.session = exit.value
          sharedSession.hasFailed = false
        }
        // Only closing the store interrupts the engine's fibers, so the callers get that error.
        Deferred.doneUnsafe(result, Exit.hasInterrupts(exit) ? Exit.fail(engine.closedError()) : exit)
      })
    )
  )
  // The cast is right: the caller's context has the store, and nothing else is required.
  engine.fork(Effect.provideContext(open, untracedContext(withDefaultPolicy(context)) as Context.Context<Id>))
  return Deferred.await(result)
}
