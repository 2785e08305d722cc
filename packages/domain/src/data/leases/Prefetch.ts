/**
 * Holds the work that a worker has *prefetched*, and decides how much it may prefetch. Prefetched work is leased, and
 * waits for a free handler. Without it, each handler would idle for a round trip after each job, item or tuple.
 *
 * Only a backlog of short work is prefetched. Work starts in the order of its takes, within `maxHeldMillis`, or is
 * *given back*. If any is given back, so is all later work, including that of a take in flight.
 *
 * To the store, prefetched work is leased like any other, so a crash counts for it. Each kind therefore prefetches only
 * work that one crash can't kill or reorder. Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { sharedByCopies } from "../../backend/copies.ts"
import { isTestClock, monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Capacity } from "./workerLifecycle.ts"

/** The most work that one take prefetches, or one commit gives back. */
export const maxPrefetchBatch = 128

/** Work is short if its handlers take less than this on average. */
const shortMillis = 5

/** A worker prefetches at most as much as it handles in this time. */
const windowMillis = 8

/** GUARANTEES-JOBS.md lets a handler start a round trip and this long after the commit that has allowed it. */
const maxHeldMillis = 20

/**
 * So much short work in a row comes before the first prefetch. Giving work back costs about as much as running it, so
 * it doubles that number. Each `forgivenAfter` prefetched starts halve it.
 */
const patience = { min: 32, max: 2_048, forgivenAfter: 512 }

export interface Prefetchable {
  readonly session: { readonly isLost: () => boolean }
  /** Set if the work is from a backlog, and such work may be prefetched. */
  readonly mayPrefetch?: boolean | undefined
}

/** A take that has been sent. */
export interface PrefetchTake {
  readonly generation: number
  readonly sentMillis: number
}

/** For each store or connection, what gives back the prefetched work of its collections. */
const holders = /* @__PURE__ */ sharedByCopies("prefetchers", () => new WeakMap<object, Map<() => void, string>>())

const holdersOf = (owner: object, collection: string): ReadonlyArray<() => void> =>
  [...(holders.get(owner) ?? [])].flatMap(([giveBack, name]) => (name === collection ? [giveBack] : []))

export const hasPrefetcher = (owner: object, collection: string): boolean => holdersOf(owner, collection).length > 0

/** Call this after a change of what starts next, such as a cancel. Nothing that `owner` has prefetched will start. */
export const revokePrefetched = (owner: object, collection: string): Effect.Effect<void> =>
  Effect.sync(() => holdersOf(owner, collection).forEach((giveBack) => giveBack()))

export class Prefetch<H extends Prefetchable> {
  /** The work that will not start. The worker removes what it has returned to the store, and takes nothing before. */
  readonly surplus: Array<H> = []
  /** How much work waits for a handler. */
  size = 0
  /** How much may be prefetched now. */
  window = 0
  private readonly batches: Array<{ readonly work: ReadonlyArray<H>; readonly untilMillis: number; next: number }> = []
  private readonly capacity: Capacity
  private readonly context: Context.Context<never>
  private readonly clock: Clock.Clock
  private readonly notify: () => void
  private generation = 0
  private lastTakeMillis = 0
  private expiry: Fiber.Fiber<unknown, unknown> | undefined
  private registry: Map<() => void, string> | undefined
  private running = 0
  /** How much work that may be prefetched has ended in a row. */
  private streak = 0
  private neededStreak = patience.min
  private starts = 0
  /** Since `window` was last set: the ends, the sum of the handlers' times, and for how long the worker had work. */
  private sample = { ends: 0, runMillis: 0, busyMillis: 0 }
  private nowMillis = 0
  /** How long a yield has recently taken. It rises at once, and falls by a quarter with each measurement. */
  private lagMillis = 0
  private isMeasuringLag = false

  /** Returns `undefined` if the worker must not prefetch. `notify` tells it that there is `surplus`. */
  static make<H extends Prefetchable>(capacity: Capacity, context: Context.Context<never>, notify: () => void) {
    const { concurrency, prefetch } = capacity
    // So many handlers fill a take by themselves. And under a `TestClock`, held work would never expire.
    const isOff = concurrency >= maxPrefetchBatch || prefetch === 0 || isTestClock(Context.get(context, Clock.Clock))
    return isOff ? undefined : new Prefetch<H>(capacity, context, notify)
  }

  private constructor(capacity: Capacity, context: Context.Context<never>, notify: () => void) {
    this.capacity = capacity
    this.context = context
    this.clock = Context.get(context, Clock.Clock)
    this.notify = notify
  }

  /** Lets `revokePrefetched` reach this worker, until `close`. */
  register(owner: object, collection: string): void {
    this.registry = (holders.get(owner) ?? new Map()).set(this.giveBack, collection)
    holders.set(owner, this.registry)
  }

  // How much ---------------------------------------------------------------------------------------------------------

  private tick(): number {
    const [now, { sample }] = [monotonicMillis(this.clock), this]
    sample.runMillis += this.running * (now - this.nowMillis)
    if (this.running + this.size > 0) sample.busyMillis += now - this.nowMillis
    return (this.nowMillis = now)
  }

  noteStart(): void {
    this.tick()
    this.running++
  }

  noteEnd({ mayPrefetch }: H): void {
    this.tick()
    this.running--
    if (mayPrefetch !== true) return this.endStreak()
    const { concurrency, prefetch } = this.capacity
    this.streak++
    if (this.window === 0) this.measureLag()
    // A sample must span a whole round of the handlers, because they often end together.
    if (++this.sample.ends < Math.max(patience.min, concurrency, this.window)) return
    const { busyMillis, ends, runMillis } = this.sample
    this.sample = { ends: 0, runMillis: 0, busyMillis: 0 }
    // It grows with the streak, so that a short backlog wastes little.
    const window = Math.floor(Math.min(prefetch, this.streak, (ends * windowMillis) / busyMillis))
    const isWorthIt = this.streak >= this.neededStreak && runMillis / ends < shortMillis && window >= concurrency
    // The lag is known only after the first round.
    const mayOpen = this.window > 0 || (this.lagMillis < shortMillis && this.streak > concurrency)
    this.window = isWorthIt && mayOpen ? window : 0
  }

  /**
   * A process that other work keeps busy gains nothing by prefetching, and can't start its work in time. With twelve
   * workers in one process, most prefetched work would be given back, and a job would cost three times the bytes.
   */
  private measureLag(): void {
    if (this.isMeasuringLag) return
    this.isMeasuringLag = true
    const since = this.nowMillis
    Effect.runForkWith(this.context)(Effect.yieldNow).addObserver(() => {
      this.isMeasuringLag = false
      this.lagMillis = Math.max(monotonicMillis(this.clock) - since, 0.75 * this.lagMillis)
    })
  }

  /** Stops prefetching until a new streak. The work that is held still starts. */
  endStreak(): void {
    this.streak = this.window = this.sample.ends = this.sample.runMillis = this.sample.busyMillis = 0
  }

  /** Like `endStreak`, after a take that has cost more than it has saved. */
  backOff(): void {
    if (this.window > 0) this.neededStreak = Math.min(patience.max, 2 * this.neededStreak)
    this.endStreak()
  }

  /** Returns how much to take now. `coming` is what earlier takes have got, and is not held yet. */
  wanted(coming = 0): number {
    const { concurrency, prefetch } = this.capacity
    const ahead = this.size + coming
    // The handlers continue while the take is in flight.
    const left = Math.max(0, ahead - Math.floor((this.window * this.lastTakeMillis) / windowMillis))
    const room = concurrency - this.running + Math.min(this.window - left, prefetch - ahead)
    // Smaller takes would cost more commits, and gain nothing.
    const isEnough = this.window > 0 && room >= Math.min(maxPrefetchBatch, this.window / 3)
    return isEnough ? Math.min(maxPrefetchBatch, room) : 0
  }

  // Holding ----------------------------------------------------------------------------------------------------------

  /** Call this when a take is sent. */
  begin(): PrefetchTake {
    return { generation: this.generation, sentMillis: this.tick() }
  }

  /** Whether earlier work has been given back since a take was sent. */
  isRevoked({ generation }: PrefetchTake): boolean {
    return generation !== this.generation
  }

  /** Call this for a response that brings no work to hold. Returns its round trip. */
  noteResponse({ sentMillis }: PrefetchTake): number {
    return (this.lastTakeMillis = this.tick() - sentMillis)
  }

  /** Call this after an ordinary take. If no round trip were known, the first prefetch would be late on arrival. */
  noteOwnTake(take: PrefetchTake): void {
    this.lastTakeMillis = Math.max(this.lastTakeMillis, this.noteResponse(take))
  }

  /**
   * Whether held work should start without a yield. A long round trip may be that of a busy process, in which the work
   * would expire during one turn of the event loop. If it is that of a distant store, a yield gains little.
   */
  get isPressing(): boolean {
    return this.lastTakeMillis > maxHeldMillis
  }

  /** Holds the work that a take has got. */
  add(take: PrefetchTake, work: ReadonlyArray<H>): void {
    // A response that is much later than the one before may have waited, as for a handler that blocks the event loop.
    const usualMillis = 2 * this.lastTakeMillis
    const untilMillis = take.sentMillis + Math.min(this.noteResponse(take), usualMillis) + maxHeldMillis
    if (work.length === 0) return
    this.batches.push({ work, untilMillis, next: 0 })
    this.size += work.length
    if (this.isRevoked(take)) return this.giveBack()
    this.expiry ??= Effect.runForkWith(this.context)(this.expire)
  }

  private readonly expire: Effect.Effect<void> = Effect.flatMap(Effect.sleep(maxHeldMillis), () => this.expireOldest)

  private readonly expireOldest: Effect.Effect<void> = Effect.suspend(() => {
    const millis = (this.batches[0]?.untilMillis ?? 0) - this.tick()
    if (millis > 0) return Effect.andThen(Effect.sleep(Math.ceil(millis)), this.expireOldest)
    this.expiry = undefined
    return this.size > 0 ? Effect.sync(this.giveBack) : Effect.void
  })

  /** Returns the work that must start now, if any is held. */
  shift(): H | undefined {
    const [batch] = this.batches
    if (batch === undefined) return undefined
    const work = batch.work[batch.next]!
    if (this.tick() >= batch.untilMillis || work.session.isLost()) return void this.giveBack()
    this.size--
    if (++batch.next === batch.work.length) this.batches.shift()
    if (++this.starts % patience.forgivenAfter === 0) this.neededStreak = Math.max(patience.min, this.neededStreak / 2)
    return work
  }

  /** No work that is held, or is being taken, will start. */
  readonly giveBack = (): void => {
    this.generation++
    this.backOff()
    for (const { next, work } of this.batches.splice(0)) this.surplus.push(...work.slice(next))
    this.size = 0
    this.notify()
  }

  close(): void {
    this.registry?.delete(this.giveBack)
    this.expiry?.interruptUnsafe()
    this.giveBack()
  }
}
