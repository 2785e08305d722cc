/**
 * Tests for time to live, delays and time limits of collections. They use a simulated clock (`TestClock`), and the
 * store uses the real one. So nothing depends on how fast the store responds.
 */
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as SubscriptionRef from "effect/SubscriptionRef"
import { TestClock } from "effect/testing"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { Change } from "../../../src/data/collections/base/Changes.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as View from "../../../src/data/collections/View.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { ensure, type Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const reservations = DMap.make("law-holds", { key: Schema.String, value: Schema.Number })
const tags = DSet.make("law-tags", { value: Schema.String })
const notice = DRef.make("law-notice", { value: Schema.String, initial: "none" })
const jobs = DQueue.make("law-jobs", { value: Schema.String })
const boundedQueue = DQueue.make("law-full", { value: Schema.Number, capacity: 600 })

/**
 * Lets time pass in steps of 100 ms. A store over a network responds in real time, and the next removal is due after
 * that.
 */
const passTime = Effect.andThen(TestClock.adjust(100), TestClock.withLive(Effect.sleep("5 millis")))

/** Fails if an effect does not end within two minutes of real time. */
const withinRealTime = <A, E, R>(what: string, self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.raceFirst(
    self,
    TestClock.withLive(Effect.sleep("2 minutes")).pipe(
      Effect.andThen(Effect.die(new Error(`${what}: not within 2 minutes`)))
    )
  )

/** Lets time pass until a queue has no items. Reads only their number, because reads of expired items remove them. */
const passTimeUntilEmpty = (queue: DQueue.DQueue<any, Store>): Effect.Effect<void, StoreError, Store> =>
  withinRealTime(
    "the removal",
    Effect.gen(function* () {
      while ((yield* queue.size) > 0) yield* passTime
    })
  )

/** Forks a transaction that waits until a condition is true. Returns its fiber after the first check. */
const forkWaitUntil = (condition: Effect.Effect<boolean, StoreError, Store>) =>
  Effect.gen(function* () {
    const hasChecked = yield* Deferred.make<void>()
    const body = Effect.flatMap(condition, (isTrue) =>
      Effect.andThen(Deferred.succeed(hasChecked, undefined), Tx.check(isTrue))
    )
    const waiter = yield* Effect.forkChild(Tx.transact(body))
    yield* Deferred.await(hasChecked)
    return waiter
  })

/**
 * Writes something that lives for an hour of real time, so that the store does not remove it while the simulated clock
 * moves. It expires between `start` and `end`.
 */
const writeForAnHour = <A, E, R>(write: Effect.Effect<A, E, R>) =>
  TestClock.withLive(
    Effect.gen(function* () {
      const before = yield* Clock.currentTimeMillis
      yield* write
      return { start: before + 3_600_000, end: (yield* Clock.currentTimeMillis) + 3_600_000 }
    })
  )

export const timeLaws: ReadonlyArray<Law> = [
  {
    name: "`getVersioned` of a map returns the expiry time of an entry, if it has one",
    run: Effect.gen(function* () {
      const expiry = Effect.map(reservations.getVersioned("t"), (found) => Option.getOrThrow(found).expiresAtMillis)
      const { end, start } = yield* writeForAnHour(reservations.set("t", 1, { timeToLive: "1 hour" }))
      const millis = (yield* expiry) ?? 0
      ensure(millis >= start - 1_000 && millis <= end + 1_000, `${millis} is not from ${start} to ${end}`)
      yield* reservations.set("t", 2)
      ensure((yield* expiry) === undefined, "the entry has kept its expiry time")
      yield* reservations.remove("t")
    })
  },
  {
    name: "the end of a time to live wakes transactions that wait for it, whatever they have read",
    run: Effect.gen(function* () {
      const { end, start } = yield* writeForAnHour(
        Effect.all([
          reservations.set("a", 1, { timeToLive: "1 hour" }),
          tags.add("a", { timeToLive: "1 hour" }),
          notice.set("a", { timeToLive: "1 hour" })
        ])
      )
      yield* TestClock.setTime(start - 1_000)
      const waiting = yield* Effect.all({
        has: forkWaitUntil(Effect.map(reservations.has("a"), (has) => !has)),
        entries: forkWaitUntil(Effect.map(reservations.entries(), ({ length }) => length === 0)),
        first: forkWaitUntil(Effect.map(reservations.first(), Option.isNone)),
        size: forkWaitUntil(Effect.map(reservations.size, (size) => size === 0)),
        "size of a set": forkWaitUntil(Effect.map(tags.size, (size) => size === 0)),
        ref: forkWaitUntil(Effect.map(notice.get, (value) => value === "none"))
      })
      yield* TestClock.setTime(start - 1)
      yield* TestClock.withLive(Effect.sleep("20 millis"))
      for (const [what, fiber] of Object.entries(waiting)) {
        ensure(fiber.pollUnsafe() === undefined, `${what}: woken before the time`)
      }
      yield* TestClock.setTime(end)
      for (const [what, fiber] of Object.entries(waiting)) yield* withinRealTime(what, Fiber.join(fiber))
    })
  },
  {
    name: "an update keeps the expiry time of a value, and a write does not return an expired one",
    run: Effect.gen(function* () {
      const { end } = yield* writeForAnHour(reservations.set("a", 1, { timeToLive: "1 hour" }))
      yield* reservations.modifyAt("a", () => Option.some(2))
      yield* TestClock.setTime(end)
      ensure(!(yield* reservations.has("a")), "the update has changed the expiry time")
      ensure(Option.isNone(yield* reservations.getAndSet("a", 3)), "the expired value was returned")
    })
  },
  {
    name: "compareAndSet keeps the expiry time, unless it has a time to live",
    run: Effect.gen(function* () {
      const map = DMap.make("law-swap-expiry", { key: Schema.String, value: ofKind(Schema.Int), timeToLive: "1 day" })
      const ref = DRef.make("law-swap-expiry-ref", { value: ofKind(Schema.Int), initial: 0 })
      const hour = { timeToLive: "1 hour" } as const
      const setAll = Effect.all([map.set("kept", 1, hour), map.set("longer", 1, hour), ref.set(1, hour)])
      const { version } = yield* Tx.versioned(setAll)
      yield* map.compareAndSet("kept", version, 2)
      yield* map.compareAndSet("longer", version, 2, { timeToLive: "2 hours" })
      yield* ref.compareAndSet(version, 2)
      const state = Effect.map(Effect.all([map.entries(), ref.get]), String)
      ensure((yield* state) === "kept,2,longer,2,2", `at first: ${yield* state}`)
      yield* TestClock.adjust("1 hour")
      ensure((yield* state) === "longer,2,0", `after an hour: ${yield* state}`)
    })
  },
  {
    name: "a value that was set again still counts when the one before it would have expired",
    run: Effect.gen(function* () {
      const { end } = yield* writeForAnHour(reservations.set("a", 1, { timeToLive: "1 hour" }))
      yield* reservations.set("a", 2)
      yield* TestClock.setTime(end)
      const size = yield* reservations.size
      ensure(size === 1, `the size is ${size}`)
    })
  },
  {
    name: "a view changes when a time to live ends",
    run: Effect.gen(function* () {
      const { end, start } = yield* writeForAnHour(reservations.set("a", 1, { timeToLive: "1 hour" }))
      yield* TestClock.setTime(start - 1)
      const view = yield* View.make(reservations.keys())
      ensure((yield* view.get).length === 1, "it is not there")
      yield* TestClock.setTime(end)
      ensure((yield* view.get).length === 0, "a transaction sees it after its time")
      const empty = Stream.filter(SubscriptionRef.changes(view.ref), ({ value }) => value.length === 0)
      yield* withinRealTime("the view", Stream.runHead(empty))
    }).pipe(Effect.scoped)
  },
  {
    name: "a change stream has each end of a time to live once, in order, from any version",
    run: Effect.gen(function* () {
      const count = isFullScale ? 100_000 : 2_000
      const { version } = yield* Effect.andThen(notice.set("first"), notice.getVersioned)
      const followed = Stream.take(reservations.changes({ from: version }), 2 * count)
      const following = yield* Effect.forkChild(Stream.runCollect(followed))
      // All expire within one second, a hundredth of them at a time.
      for (let part = 0; part < 100; part++) {
        const entries = Array.from({ length: count / 100 }, (_, i) => [`${part + 100 * i}`, i] as const)
        yield* reservations.setMany(entries, { timeToLive: 1_000 + 10 * part })
      }
      yield* reservations.set("0", 0, { timeToLive: "1 hour" })
      yield* Effect.forEach(Array.from({ length: 20 }), () => passTime, { discard: true })
      const clockFiber = yield* Effect.forkChild(Effect.forever(passTime))
      const changes = yield* withinRealTime("the changes", Fiber.join(following))
      yield* Fiber.interrupt(clockFiber)
      const evictions = changes.filter((change) => change._tag === "Evicted")
      const keys = new Set(evictions.map(({ key }) => key))
      ensure(
        evictions.length === count - 1 && keys.size === count - 1,
        `${evictions.length} evictions of ${keys.size} keys`
      )
      ensure(!keys.has("0"), "an entry that was set again is reported as evicted")
      ensure((yield* reservations.size) === 1, "something is left")
      const middleVersion = evictions[count / 2]!.version
      const rest = evictions.filter((change) => change.version > middleVersion)
      const repeated = yield* withinRealTime(
        "the changes after a version",
        Stream.runCollect(Stream.take(reservations.changes({ from: middleVersion }), rest.length))
      )
      const text = (all: ReadonlyArray<Change<string, number>>) =>
        all.map((change) => (change._tag === "Gap" ? "gap" : `${change._tag} ${change.key}`)).join()
      ensure(text(repeated) === text(rest), `after a version: ${text(repeated)}, not ${text(rest)}`)
    })
  },
  {
    name: "expired items of a queue are removed once each without a take, which makes room for others",
    run: Effect.gen(function* () {
      const { version } = yield* Effect.andThen(notice.set("first"), notice.getVersioned)
      const evicted = Stream.filter(boundedQueue.changes({ from: version }), ({ _tag }) => _tag === "Evicted")
      const following = yield* Effect.forkChild(Stream.runCollect(Stream.take(evicted, 300)))
      yield* boundedQueue.offerAll(
        Array.from({ length: 300 }, (_, i) => i),
        { timeToLive: 1_000 }
      )
      yield* boundedQueue.offerAll(
        Array.from({ length: 299 }, (_, i) => i),
        { timeToLive: 2_000, delay: "1 hour" }
      )
      yield* boundedQueue.offer(-1)
      const waiting = yield* Effect.forkChild(boundedQueue.offerAll(Array.from({ length: 599 }, (_, i) => i)))
      const clockFiber = yield* Effect.forkChild(Effect.forever(passTime))
      yield* withinRealTime("the offers", Fiber.join(waiting))
      const evictions = yield* withinRealTime("the changes", Fiber.join(following))
      yield* Fiber.interrupt(clockFiber)
      // Change streams of queues don't have delayed items.
      ensure(
        new Set(evictions.map((change) => JSON.stringify(change))).size === 300,
        "an item is reported as evicted twice"
      )
      ensure(
        (yield* boundedQueue.size) === 600 && (yield* boundedQueue.take) === -1,
        "other than the expired items are gone"
      )
    })
  },
  {
    name: "expired items of a bounded queue make room, also behind many that don't expire",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-behind", { value: ofKind(Schema.Int), capacity: 600 })
      const items = Array.from({ length: 300 }, (_, i) => i)
      yield* queue.offerAll(items)
      yield* queue.offerAll(items, { timeToLive: 1_000 })
      const offering = yield* Effect.forkChild(queue.offerAll(items))
      const clockFiber = yield* Effect.forkChild(Effect.forever(passTime))
      yield* withinRealTime("the offer", Fiber.join(offering))
      yield* Fiber.interrupt(clockFiber)
      ensure((yield* queue.values()).join() === [...items, ...items].join(), "other than the expired items are gone")
    })
  },
  {
    name: "expired items of an unbounded queue are all removed, however many expire together",
    run: Effect.gen(function* () {
      yield* jobs.offerAll(
        Array.from({ length: 300 }, (_, i) => `${i}`),
        { timeToLive: 1_000 }
      )
      yield* passTimeUntilEmpty(jobs)
    })
  },
  {
    name: "an item that expires while it is processed is removed, although the next taker waits",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-expired-in-flight", { value: ofKind(Schema.Int), redeliverAfter: 0 })
      const started = yield* Deferred.make<void>()
      const end = yield* Deferred.make<void>()
      yield* queue.offer(1, { timeToLive: 1_000 })
      const handler = () => Effect.andThen(Deferred.succeed(started, undefined), Deferred.await(end))
      const failing = yield* Effect.forkChild(
        Effect.ignore(queue.process(() => Effect.andThen(handler(), Effect.fail("no"))))
      )
      yield* Deferred.await(started)
      for (let i = 0; i < 15; i++) yield* passTime
      yield* Deferred.succeed(end, undefined)
      yield* Fiber.join(failing)
      const taking = yield* Effect.forkChild(queue.process(Effect.succeed))
      yield* passTimeUntilEmpty(queue)
      yield* queue.offer(2)
      ensure((yield* withinRealTime("the take", Fiber.join(taking))) === 2, "the expired item was delivered")
    })
  },
  {
    name: "a slow stream and a slow export have each entry that was renewed in time",
    run: Effect.gen(function* () {
      const logins = DMap.make("law-renewed", { key: Schema.Int, value: ofKind(Schema.String), timeToLive: 600 })
      // More than one page.
      const entries = Array.from({ length: 1_100 }, (_, id) => [id, "active"] as const)
      const renew = Effect.andThen(TestClock.adjust(400), logins.setMany(entries))
      const streams: Record<string, Stream.Stream<unknown, StoreError, Store>> = {
        stream: logins.stream(),
        export: Stream.filter(Archive.export([logins]), (line) => line.includes("active"))
      }
      for (const [what, stream] of Object.entries(streams)) {
        yield* logins.set(-1, "active, but not renewed", { timeToLive: 400 })
        yield* renew
        let count = 0
        yield* Stream.runForEach(stream, () => (++count === 1 ? Effect.andThen(renew, renew) : Effect.void))
        ensure(count === entries.length, `the ${what} has ${count} entries`)
      }
    })
  },
  {
    name: "an invalid duration is refused by name, and nothing is done",
    run: Effect.gen(function* () {
      const invalid = Number.NaN
      const invalidCalls: Record<string, Effect.Effect<unknown, unknown, any>> = {
        "set of a map": reservations.set("a", 1, { timeToLive: invalid }),
        "modifyAt of a map": reservations.modifyAt("a", () => Option.some(1), { timeToLive: { seconds: invalid } }),
        "add of a set": tags.add("a", { timeToLive: invalid }),
        "set of a ref": notice.set("a", { timeToLive: "soon" as Duration.Input }),
        "offer with a time to live": jobs.offer("a", { timeToLive: invalid }),
        "offer with a delay": jobs.offer("a", { delay: invalid }),
        "a transaction": Tx.transactWith(reservations.set("a", 1), { timeout: invalid }),
        "a session": Effect.scoped(Sessions.make({ lease: invalid })),
        "a session of no time": Effect.scoped(Sessions.make({ lease: 0 })),
        "a session without end": Effect.scoped(Sessions.make({ lease: Number.POSITIVE_INFINITY }))
      }
      for (const [what, effect] of Object.entries(invalidCalls)) {
        // A success, or an error without a reason.
        const error = (yield* Effect.flip(effect)) as Partial<StoreError>
        ensure(error.reason?._tag === "InvalidInput", `${what}: ${String(error)}`)
      }
      const left = [yield* reservations.size, yield* tags.size, yield* jobs.size, yield* notice.get]
      ensure(left.join() === "0,0,0,none", `left behind: ${left.join()}`)
    })
  }
]
