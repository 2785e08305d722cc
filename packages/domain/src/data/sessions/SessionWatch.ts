/**
 * The failure detector: finds the sessions of dead processes, and ends them. A process has one watch for each store. It
 * runs while the process has a session, or may need what another session holds. Behind a server, a user's process sees
 * only the sessions of that user, and the server sees all.
 *
 * A long-running process polls all heartbeats every quarter of a lease, which is one tick (`HeartbeatObserver.ts`). A
 * short-lived process may end before its first tick. So a process also reads the heartbeats when it closes its store,
 * or finds a lock taken. It then waits only for the suspects, whose last heartbeat is older than a lease, to see
 * whether they are dead (`suspects.ts`).
 *
 * A process that waits for work needs no session, but must still recover the work of dead processes. It is *on call*:
 * instead of polling, one transaction waits until the store has a session or a leftover (see below), and then starts
 * the ticks. Watching writes nothing, so two processes on call don't keep each other awake. A process may also be on
 * call for one collection. It then waits until that collection has work in flight (`lookAtWork.ts`).
 *
 * The watch also looks for *leftovers*: cleanup actions whose session has ended, and reminders that are due.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import type * as Scope from "effect/Scope"
import { sharedByCopies } from "../../backend/copies.ts"
import { isDenial, isOutage } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { isTestClock, monotonicMillis } from "../../backend/time/StoreClock.ts"
import { inBackground } from "../../backend/time/timers.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import * as ReminderCells from "../../core/ReminderCells.ts"
import { HeartbeatObserver } from "../../core/sessions/HeartbeatObserver.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import { timeoutsOf } from "../../core/sessions/Timeouts.ts"
import { shared } from "../../core/SystemKeys.ts"
import { closeMillis } from "../../stm/client/DueWork.ts"
import { handlingReminders } from "../expiry/reminders.ts"
import { type Engine, engineIn } from "../../stm/engine/Engine.ts"
import type { StoreKey, StoreShape } from "../../stm/engine/StoreKey.ts"
import { retry, type TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { isAfterWait } from "../../stm/operations/waits.ts"
import { retryUntil } from "../../stm/waiting/retryUntil.ts"
import { cleanUpOrphans, type ForUser, orphanRanges, remove, runCleanup } from "./afterSession.ts"
import { leaseOf } from "./sessionContext.ts"
import { Lease } from "./SessionEnd.ts"
import { checkMillis, type Suspect, watchSuspect } from "./suspects.ts"
import { outsideTimeSlices } from "./TimeSlices.ts"

const { cleanup, exists, heartbeat: heartbeats } = Cells.prefixes

const defaultLeaseMillis = timeoutsOf().leaseMillis

/** After a denial, a process does not watch for this long. Each try may leave an error in the log of the database. */
const afterDenialMillis = 3_600_000

/** The number of ticks between two searches for leftovers. */
const ticksPerLeftoverSearch = 16

/**
 * The maximum number of suspects that a process watches concurrently, and of one user's sessions that it removes
 * concurrently.
 */
const maxSuspects = 64

/**
 * How long a process that closes its store watches a suspect. The watch times of successive processes add up, until
 * they reach a lease. If processes run often, one second each is enough. If the session has been silent for minutes,
 * processes seem to run rarely, so each one watches longer.
 */
const watchMillisAtClose = ({ silentMillis }: Suspect): number =>
  Math.min(Math.max(checkMillis, Math.floor(silentMillis / 30)), defaultLeaseMillis)

interface ObservedSession extends Suspect {
  /**
   * The session is known to have sent a heartbeat after this time, by this process's monotonic clock. `-Infinity` if
   * this process has never seen the heartbeat change.
   */
  readonly aliveMillis: number
}

/** What a read of all sessions has found. */
interface SessionScan {
  /** By the monotonic clock. */
  readonly atMillis: number
  readonly version: Version
  readonly sessions: ReadonlyMap<string, ObservedSession>
  readonly suspects: ReadonlyArray<Suspect>
  readonly mayHaveLeftovers: boolean
}

class SessionWatch {
  private readonly engine: Engine
  private readonly store: StoreKey<any>
  /** The sessions of this process. */
  private readonly own = new Set<string>()
  /**
   * Whether the process may need what other sessions hold. A tick resets this when it finds no session in the store.
   */
  private isNeeded = false
  /** Set while a fiber runs the ticks. That fiber stops when this is replaced by another object. */
  private running: { readonly leaseMillis: number } | undefined
  private ignoredSid: string | undefined
  private last: SessionScan | undefined
  private hasSearchedLeftovers = false
  private deniedUntilMillis = Number.NEGATIVE_INFINITY
  private readonly ticksStopped = Latch.makeUnsafe(true)
  /** For each argument of `onCall`: how many callers run it, and the one fiber that waits for all of them. */
  private readonly onCalls = new Map<Key | undefined, { count: number; readonly fiber: Fiber.Fiber<unknown> }>()
  /**
   * The monotonic time before which a leftover does not start the ticks. A leftover that this process can't handle stays,
   * and would otherwise start them again immediately.
   */
  private nextSearchMillis = Number.NEGATIVE_INFINITY

  constructor(engine: Engine, store: StoreKey<any>) {
    this.engine = engine
    this.store = store
    engine.dueWork.lastStep = this.withStore(Effect.ignore(this.atClose()))
  }

  /** Watches until the scope of one of this process's sessions closes. */
  during(sid: string, leaseMillis: number): Effect.Effect<void, never, Scope.Scope> {
    return Effect.clockWith((clock) => {
      this.own.add(sid)
      this.start(leaseMillis, clock)
      return Effect.addFinalizer(() => Effect.sync(() => this.own.delete(sid)))
    })
  }

  /**
   * Makes `onCall` ignore a session that this process is about to open. Its commits would otherwise start the ticks,
   * which cost reads.
   */
  ignore(sid: string): void {
    this.ignoredSid = sid
  }

  /**
   * Treats an ended session of this process like a foreign session, and watches until the store has no session. So a
   * dead process is removed even if all others hold their sessions only briefly. If the session is known to have left
   * nothing and `onCall` is waiting, that wait suffices, and saves the read.
   */
  disown(sid: string, clock: Clock.Clock, hasLeftNothing = false): void {
    this.own.delete(sid)
    if (hasLeftNothing && this.onCalls.has(undefined)) return
    if (this.ignoredSid === sid) this.ignoredSid = undefined
    this.whileAnyExists(clock)
  }

  private isIgnored(key: Key): boolean {
    const sid = this.ignoredSid
    return sid !== undefined && (key === Cells.existsKey(sid) || key.startsWith(Cells.cleanupPrefix(sid)))
  }

  owns(sid: string): boolean {
    return this.own.has(sid)
  }

  /** Whether the ticks will run until the store has no session. */
  get isWatching(): boolean {
    return this.isNeeded || this.own.size > 0
  }

  /** How long the last denial still keeps this process from watching, in milliseconds. */
  deniedMillis(): number {
    return Math.max(0, this.deniedUntilMillis - monotonicMillis(this.engine.clock))
  }

  /** Watches for as long as the store has any session. */
  whileAnyExists(clock: Clock.Clock = this.engine.clock): void {
    if (this.deniedMillis() > 0) return
    this.isNeeded = true
    if (this.running !== undefined) return
    const lease = leaseOf(Context.get(this.engine.context, Lease), undefined)
    this.start(Effect.runSync(Effect.orElseSucceed(lease, () => defaultLeaseMillis)), clock)
  }

  /**
   * Keeps this process on call until it is interrupted. With `inFlight`, the key prefix of a collection's work in
   * flight, it is on call only for that work. Any number of callers share one wait.
   */
  onCall(inFlight?: Key): Effect.Effect<never> {
    return Effect.clockWith((clock) =>
      Effect.callback<never>(() => {
        const call = this.onCalls.get(inFlight) ?? { count: 0, fiber: this.tickWhenNeeded(clock, inFlight) }
        this.onCalls.set(inFlight, call)
        call.count++
        return Effect.sync(() => {
          if (--call.count > 0) return
          this.onCalls.delete(inFlight)
          call.fiber.interruptUnsafe()
        })
      })
    )
  }

  private tickWhenNeeded(clock: Clock.Clock, inFlight: Key | undefined): Fiber.Fiber<unknown> {
    const untilNeeded = inFlight === undefined ? this.untilAnySession(clock) : this.untilAnyUnder(inFlight)
    // If the wait fails, the ticks take its place.
    const waited = Effect.ignoreCause(this.engine.outages.retry(untilNeeded, isOutage))
    const tick = Effect.sync(() => this.whileAnyExists(clock))
    const afterDenial = Effect.suspend(() =>
      this.deniedMillis() > 0 ? Effect.sleep(this.deniedMillis()) : Effect.void
    )
    const loop = Effect.forever(Effect.all([this.ticksStopped.await, afterDenial, waited, tick], { discard: true }))
    const context = Context.add(this.engine.context, Clock.Clock, clock)
    return this.engine.forkWith(context, inBackground(this.withStore(loop)))
  }

  private untilAnyUnder(inFlight: Key): Effect.Effect<void, StoreError, any> {
    return Operation.make(this.store, "session.onCall", (tx) => {
      // After a wait it reads nothing. Short tasks would be over by then, and each would cost another read.
      if (!isAfterWait(tx) && tx.range(firstUnder(inFlight)).length === 0) throw retry
    })
  }

  private untilAnySession(clock: Clock.Clock): Effect.Effect<void, StoreError, any> {
    return Operation.make(this.store, "session.onCall", (tx) => {
      const { user } = this.engine
      const [session, action] = [exists, cleanup].map((prefix) => ({ ...Cells.rangeOf(prefix, user), limit: 2 }))
      const reminders = user === undefined ? [ReminderCells.first] : []
      tx.prefetch([], [session!, action!, ...reminders])
      // The read stops after two cells. So a second cell always counts, because others may follow it.
      const hasAny = (range: Range) => tx.range(range).some(({ key }, i) => i > 0 || !this.isIgnored(key))
      if (hasAny(session!)) return
      const [reminder] = reminders.flatMap((range) => tx.range(range))
      const dueMillis = hasAny(action!) ? 0 : reminder && ReminderCells.timeOf(reminder.key)
      const wait = () => retryUntil(tx, (_, keys) => !keys.every((key) => this.isIgnored(key)))
      if (dueMillis === undefined) return wait()
      const searchMillis = Math.max(dueMillis, tx.nowMillis() + this.nextSearchMillis - monotonicMillis(clock))
      if (searchMillis <= tx.nowMillis()) return
      tx.wakeAt(Math.ceil(searchMillis))
      return wait()
    })
  }

  /**
   * For a request that has found a lock held by the sessions `holders`. If a holder is a suspect, waits until it has
   * ended or proves to be alive, for at most `maxMillis`. Returns whether the request should try again.
   */
  waitForSuspects(holders: ReadonlyArray<string>, maxMillis: number): Effect.Effect<boolean, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const clock = yield* Clock.Clock
      // A `TestClock` would never end the wait.
      if (isTestClock(clock) || holders.every((sid) => this.own.has(sid))) return false
      const { suspects } = this.recentScan(clock) ?? (yield* this.scan())
      const holding = suspects.filter(({ sid }) => holders.includes(sid))
      if (holding.length === 0) return false
      // The request knows only some of the holders, and the others may be dead, too. So all suspects are watched
      // together, and the request has to wait only once.
      const longestMillis = Math.max(...holding.map(({ leaseMillis }) => leaseMillis))
      yield* this.watchAll([...new Set([...holding, ...suspects])], () => Math.min(longestMillis, maxMillis))
      // Another process may have ended a holder, and not released its locks yet.
      yield* Effect.forEach(holding, ({ sid }) => runCleanup(this.store, sid))
      yield* this.scan()
      return true
    })
  }

  // Returns whether any session has missed two heartbeats, and if so starts the ticks.
  findSilent(): Effect.Effect<boolean, StoreError> {
    return Effect.map(this.scan(), ({ sessions }) => {
      const isAny = [...sessions.values()].some(({ leaseMillis, silentMillis }) => silentMillis > leaseMillis / 2)
      if (isAny) this.whileAnyExists()
      return isAny
    })
  }

  private withStore(work: Effect.Effect<void, never, any>): Effect.Effect<void> {
    const shape = { capabilities: this.engine.backend.capabilities, engine: this.engine }
    // The cast is right: the watch needs no service but the store.
    return Effect.provideService(work, this.store, shape) as Effect.Effect<void>
  }

  /**
   * Starts the ticks. If they run already for a longer lease, they are replaced, because the shortest lease sets the
   * pace.
   */
  private start(leaseMillis: number, clock: Clock.Clock): void {
    if (this.running !== undefined && this.running.leaseMillis <= leaseMillis) return
    this.running = { leaseMillis }
    this.ticksStopped.closeUnsafe()
    const ticks = inBackground(outsideTimeSlices(this.withStore(this.ticks(this.running))))
    this.engine.fork(Effect.provideService(ticks, Clock.Clock, clock))
  }

  private ticks(run: { readonly leaseMillis: number }): Effect.Effect<void, never, any> {
    return Effect.gen({ self: this }, function* () {
      const observer = new HeartbeatObserver(run.leaseMillis)
      const [removeFor, cleanUpFor] = [oneFiberPerUser(this.fork), oneFiberPerUser(this.fork)]
      const isWanted = () => this.running === run && this.isWatching
      for (let tick = 0; isWanted(); tick++) {
        yield* Effect.sleep(run.leaseMillis / 4)
        if (!isWanted() || this.engine.isClosing) break
        // `isNeeded` is cleared before the read, and set again if the read finds a session. If a caller sets it during
        // the read, it stays set, because that caller may mean a session that the read has not seen yet.
        const wasNeeded = this.isNeeded
        this.isNeeded = false
        const scan = yield* Effect.orElseSucceed(this.scan(), () => undefined)
        this.isNeeded ||= wasNeeded && scan?.sessions.size !== 0
        if (scan === undefined) {
          observer.readFailed()
          continue
        }
        const seen = Array.from(scan.sessions, ([sid, each]) => [sid, each.heartbeat, each.leaseMillis] as const)
        const expired = observer.observe(scan.atMillis, scan.version, seen)
        for (const [user, ofUser] of Map.groupBy(expired, ([sid]) => Cells.userOf(sid))) {
          const removeAll = Effect.forEach(ofUser, ([sid, count]) => this.removeDead(sid, count), {
            concurrency: maxSuspects
          })
          yield* user === undefined ? removeAll : removeFor(user, removeAll)
        }
        if (tick % ticksPerLeftoverSearch !== 0 && isWanted()) continue
        this.nextSearchMillis = scan.atMillis + (ticksPerLeftoverSearch * run.leaseMillis) / 4
        yield* Effect.ignore(this.searchLeftovers(scan, cleanUpFor))
      }
      if (this.running !== run) return
      this.running = undefined
      if (!this.engine.isClosing) this.ticksStopped.openUnsafe()
    })
  }

  /** A process that may only read can't end the session. It stops watching for a while, or it would poll forever. */
  private removeDead(sid: string, heartbeat: number): Effect.Effect<unknown, never, any> {
    return Effect.catch(remove(this.store, sid, heartbeat), (error) =>
      Effect.sync(() => {
        if (!isDenial(error)) return
        this.isNeeded = false
        this.deniedUntilMillis = monotonicMillis(this.engine.clock) + afterDenialMillis
      })
    )
  }

  private readonly fork = (work: Effect.Effect<void, never, any>): void => this.engine.fork(this.withStore(work))

  private recentScan(clock: Clock.Clock): SessionScan | undefined {
    const maxAgeMillis = (this.running?.leaseMillis ?? 0) / 2
    return this.last && monotonicMillis(clock) - this.last.atMillis < maxAgeMillis ? this.last : undefined
  }

  private scan(): Effect.Effect<SessionScan, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const engine = this.engine
      const clock = yield* Clock.Clock
      const wanted = [heartbeats, exists].map((prefix) => Cells.rangeOf(prefix, engine.user))
      // Unless the last read has found sessions, this read also looks for leftovers. A short-lived process often finds
      // no session, and then needs no second read.
      const leftovers = (this.last?.sessions.size ?? 0) === 0 ? this.leftoverRanges([], engine.nowMillis(clock)) : []
      const { ranges, version } = yield* engine.backend.read({ keys: [], ranges: [...wanted, ...leftovers] })
      const mayHaveLeftovers = leftovers.length === 0 || ranges.slice(wanted.length).some(({ length }) => length > 0)
      engine.noticeEpoch(version)
      const now = engine.nowMillis(clock)
      const atMillis = monotonicMillis(clock)
      const leases = new Map(withSids(ranges[1]!, exists).map(({ sid, value }) => [sid, Cells.leaseOf(value)]))
      const all = withSids(ranges[0]!, heartbeats).map(({ sid, value }): ObservedSession => {
        const { atMillis: sentMillis = now, count = -1 } = Cells.decodeHeartbeat(value) ?? {}
        const leaseMillis = leases.get(sid) ?? this.running?.leaseMillis ?? defaultLeaseMillis
        const before = this.last?.sessions.get(sid) ?? { heartbeat: count, aliveMillis: Number.NEGATIVE_INFINITY }
        const aliveMillis = before.heartbeat === count ? before.aliveMillis : this.last!.atMillis
        // A heartbeat lies in the future if the clock has gone back since.
        return { sid, heartbeat: count, leaseMillis, aliveMillis, silentMillis: Math.abs(now - sentMillis) }
      })
      // If the store has no clock of its own, heartbeats have the time of their process. A living process with a wrong
      // clock then always looks silent. So a session is not a suspect if this process has seen its heartbeat change
      // within a lease.
      const isSuspect = ({ aliveMillis, leaseMillis, sid, silentMillis }: ObservedSession) =>
        Math.min(silentMillis, atMillis - aliveMillis) > leaseMillis && !this.own.has(sid)
      const sessions = new Map(all.map((each) => [each.sid, each]))
      return (this.last = { atMillis, version, sessions, suspects: all.filter(isSuspect), mayHaveLeftovers })
    })
  }

  /**
   * Returns the ranges in which leftovers would be: the cleanup actions that belong to none of the sessions `sids`, and
   * the reminders that are due.
   */
  private leftoverRanges(sids: ReadonlyArray<string>, nowMillis: number): ReadonlyArray<Range> {
    const { user } = this.engine
    const reminders = user === undefined ? [ReminderCells.dueAt(nowMillis, 1)] : []
    return [...orphanRanges(Cells.rangeOf(cleanup, user), sids), ...reminders]
  }

  /**
   * Looks for what other processes have left undone, in one read, and does that work. A process may have died after it
   * removed a session, and before it ran the cleanup. Or a process may have set a reminder, and exited before the
   * reminder was due.
   */
  private searchLeftovers(
    { mayHaveLeftovers, sessions }: SessionScan,
    forUser?: ForUser<any>
  ): Effect.Effect<void, StoreError, any> {
    if (!mayHaveLeftovers) return Effect.void
    return Effect.gen({ self: this }, function* () {
      const engine = this.engine
      const clock = yield* Clock.Clock
      const now = engine.nowMillis(clock)
      const { ranges } = yield* engine.backend.read({
        keys: [],
        ranges: this.leftoverRanges([...sessions.keys()], now)
      })
      const isAnyBelow = (prefix: Key) => ranges.flat().some(({ key }) => key.startsWith(prefix))
      if (isAnyBelow(cleanup)) yield* cleanUpOrphans(this.store, Cells.rangeOf(cleanup, engine.user), forUser)
      this.hasSearchedLeftovers = true
      if (!isAnyBelow(shared.reminders)) return
      if (engine.isClosing) yield* handlingReminders(this.store).step
      else engine.dueWork.schedule(handlingReminders(this.store), now, clock, "foreignWrite")
    })
  }

  private watchAll(suspects: ReadonlyArray<Suspect>, maxMillis: (suspect: Suspect) => number) {
    const watch = (suspect: Suspect) => watchSuspect(this.store, suspect, maxMillis(suspect))
    return Effect.forEach(suspects.slice(0, maxSuspects), watch, { concurrency: "unbounded", discard: true })
  }

  /**
   * Runs when the store closes: searches for leftovers, and watches the suspects for a short time. Costs nothing if the
   * ticks have run, and have seen no suspect.
   */
  private atClose(): Effect.Effect<void, unknown, any> {
    return Effect.gen({ self: this }, function* () {
      const { grace } = this.engine
      const withCloseTimeout = <A, E>(step: Effect.Effect<A, E, any>) =>
        grace.waitUnlessDown(Effect.timeout(step, closeMillis))
      const scan = this.last ?? (yield* withCloseTimeout(this.scan()))
      if (scan === undefined || grace.isOver) return
      const search = this.hasSearchedLeftovers ? Effect.void : withCloseTimeout(this.searchLeftovers(scan))
      const longestMillis = Math.max(0, ...scan.suspects.slice(0, maxSuspects).map(watchMillisAtClose))
      const watch = Effect.timeout(this.watchAll(scan.suspects, watchMillisAtClose), longestMillis + closeMillis)
      yield* Effect.all([Effect.ignore(search), Effect.ignore(watch)], { concurrency: 2 })
    })
  }
}

export const firstUnder = (start: Key): Range => ({ start, end: prefixEnd(start), limit: 1 })

const withSids = (entries: ReadonlyArray<Entry>, prefix: Key) =>
  entries.flatMap(({ cell: { value }, key }) => {
    const sid = Cells.trySidOf(key, prefix)
    return sid === undefined ? [] : [{ sid, value }]
  })

/**
 * Runs the cleanup for each user in a separate fiber, so that a user who leaves very much behind does not delay the
 * others. If that user's fiber is still busy, the work is dropped. A later tick finds it again.
 */
const oneFiberPerUser = (fork: (work: Effect.Effect<void, never, any>) => void): ForUser<any> => {
  const busy = new Set<string>()
  return (user, work) =>
    Effect.sync(() => {
      if (busy.has(user)) return
      busy.add(user)
      fork(Effect.onExit(Effect.ignore(work), () => Effect.sync(() => busy.delete(user))))
    })
}

const watches = sharedByCopies("sessionWatches", () => new WeakMap<Engine, SessionWatch>())

export const watchOf = (engine: Engine, store: StoreKey<any>): SessionWatch => {
  let watch = watches.get(engine)
  if (watch === undefined) watches.set(engine, (watch = new SessionWatch(engine, store)))
  return watch
}

/** Whether this process watches the sessions already, or has just been denied the removal of one. */
export const needsNoWatch = (engine: Engine): boolean => {
  const watch = watches.get(engine)
  return watch !== undefined && (watch.isWatching || watch.deniedMillis() > 0)
}

/**
 * Starts the watch. Call this where a dead process may decide the result, as in a take that does not wait, which misses
 * the items of that process. It adds nothing to the transaction.
 */
export const recoverAbandoned = (tx: TxView, store: StoreKey<any>): void =>
  watchOf(engineIn(tx), store).whileAnyExists()

/**
 * Starts the watch if a read has found requests for a lock, and returns them unchanged. A process that only inspects
 * locks would otherwise see a dead holder forever.
 */
export const watchHolders = <A>(tx: TxView, store: StoreKey<any>, requests: ReadonlyArray<A>): ReadonlyArray<A> => {
  if (requests.length > 0) recoverAbandoned(tx, store)
  return requests
}

/** Whether a session exists, and is not one of this process. */
export const isOfOtherProcess = (tx: TxView, store: StoreKey<any>, sid: string): boolean =>
  !watchOf(engineIn(tx), store).owns(sid) && tx.get(Cells.existsKey(sid)) !== undefined

/** Returns whether a session has missed two heartbeats. If so, starts the watch, which ends it unless it is alive. */
export const hasSilentSession = <Id>(store: StoreKey<Id>): Effect.Effect<boolean, StoreError, Id> =>
  Effect.flatMap(store, ({ engine }: StoreShape) => watchOf(engine, store).findSilent())

/** Keeps this process on call in a store, until the effect is interrupted. */
export const onCall = <Id>(store: StoreKey<Id>): Effect.Effect<never, never, Id> =>
  Effect.flatMap(store, ({ engine }: StoreShape) => watchOf(engine, store).onCall())
