/**
 * Tests that expiry is serializable. In generated histories, a hold (any value with a time to live) expires while
 * transactions of two processes use it. Each transaction checks whether the hold is alive, may renew it, and appends
 * what it has seen to a log. Appends never conflict, and they have the order of the commits. The law: once a writer has
 * relied on the end of the hold, no later commit has seen it alive.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { Backend } from "../../../src/backend/Backend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { ensure } from "./concurrentLaws.ts"

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

/** Something that expires, alone in its collection. */
export interface Hold {
  /** Sets the hold. Only a renewal passes `Duration.infinity`. */
  readonly put: (options: { readonly timeToLive: Duration.Input }) => Step
  /** The ways to learn whether the hold is alive. The first one writes nothing. */
  readonly looks: Readonly<Record<string, Step<boolean>>>
}

const isSome = Effect.map((found: Option.Option<unknown>) => Option.isSome(found))
const isOne = Effect.map((count: number) => count === 1)
const hasOne = Effect.map((all: ReadonlyArray<unknown>) => all.length === 1)

/** Returns the result of a nested transaction whose writes are undone. */
export const undone = (look: Step<boolean>): Step<boolean> =>
  Effect.flatMap(Effect.flip(Tx.transact(Effect.flatMap(look, Effect.fail))), (result) =>
    typeof result === "boolean" ? Effect.succeed(result) : Effect.fail(result)
  )

const types = { key: Schema.String, value: Schema.Struct({ seat: Schema.Int }) }
const map = DMap.make("holds", types)
const indexed = DMap.indexed("holds", { ...types, indexes: { seat: { fields: ["seat"] } } })
const unique = DMap.indexed("holds", { ...types, indexes: { seat: { fields: ["seat"], unique: true } } })
const set = DSet.make("holds", { value: Schema.String })
const ref = DRef.make("holds", { value: Schema.Boolean, initial: false })
const counters = DCounter.byKey("holds", { key: Schema.String })
const queue = DQueue.make("holds", { value: Schema.String })
const log = DQueue.make("log", { value: Schema.Literals(["alive", "renewed", "ended"]) })

const booking = { seat: 7 }
const isSeatTaken = unique.set("bob", booking).pipe(
  Effect.as(false),
  Effect.catchReason("StoreError", "NotUnique", () => Effect.succeed(true))
)

const holds: Readonly<Record<string, Hold>> = {
  "a map": {
    put: (options) => map.set("ada", booking, options),
    looks: {
      get: isSome(map.get("ada")),
      entries: hasOne(map.entries()),
      first: isSome(map.first()),
      size: isOne(map.size),
      stream: hasOne(Stream.runCollect(map.stream())),
      modify: isSome(map.modify("ada", (value) => value)),
      readOnly: Tx.transactWith(map.has("ada"), { readOnly: true }),
      removeMany: undone(isOne(map.removeMany(["ada"]))),
      removeRange: undone(isOne(map.removeRange({ from: "a" })))
    }
  },
  "an index": {
    put: (options) => indexed.set("ada", booking, options),
    looks: { entries: hasOne(indexed.by.seat.entries()), count: isOne(indexed.by.seat.count()) }
  },
  "a unique index": {
    put: (options) =>
      options.timeToLive === Duration.infinity
        ? unique.set("ada", booking, options)
        : Effect.andThen(unique.remove("bob"), unique.set("ada", booking, options)),
    looks: {
      has: unique.has("ada"),
      get: Effect.map(
        unique.by.seat.get(7),
        Option.exists(([key]) => key === "ada")
      ),
      set: isSeatTaken
    }
  },
  "a set": {
    put: (options) => set.add("ada", options),
    looks: { has: set.has("ada"), size: isOne(set.size), add: undone(Effect.map(set.add("ada"), (isNew) => !isNew)) }
  },
  "a ref": { put: (options) => ref.set(true, options), looks: { get: ref.get } },
  counters: {
    put: (options) => Effect.andThen(counters.reset("ada"), counters.add("ada", 1, options)),
    looks: {
      get: isOne(counters.get("ada")),
      entries: hasOne(counters.entries()),
      addAndGet: undone(isOne(counters.addAndGet("ada", 0)))
    }
  },
  "a queue": {
    put: (options) => Effect.andThen(queue.poll, queue.offer("ada", options)),
    looks: { peek: isSome(queue.peek), poll: undone(isSome(queue.poll)) }
  }
}

const IsClient = Context.Reference("expiryLaws/IsClient", { defaultValue: () => false })

/**
 * A clock whose time only the history moves. Its monotonic time differs, so it follows no store's clock. A removal in the
 * background would cause the conflict that the law expects the transactions to cause, so only the timers of clients
 * ever fire.
 */
const manualClock = (real: Clock.Clock, time: { readonly millis: number }): Clock.Clock => {
  const nanos = () => BigInt(time.millis) * 1_000_000n
  const monotonicNanos = () => real.monotonicTimeNanosUnsafe() + 3_600_000_000_000n
  return {
    currentTimeMillisUnsafe: () => time.millis,
    currentTimeMillis: Effect.sync(() => time.millis),
    currentTimeNanosUnsafe: nanos,
    currentTimeNanos: Effect.sync(nanos),
    monotonicTimeNanosUnsafe: monotonicNanos,
    monotonicTimeNanos: Effect.sync(monotonicNanos),
    sleep: (duration) => Effect.flatMap(IsClient, (isClient) => (isClient ? real.sleep(duration) : Effect.never))
  }
}

const holdMillis = 3_600_000

/** Who commits first: the transaction that has begun before the expiry time, those that begin after it, or any. */
const orders = ["late", "early", "race"] as const

/** Plays histories on an empty store, for each way to check the hold (`looks`) and each commit order. */
export const checkExpiry = Effect.fnUntraced(function* ({ looks, put }: Hold) {
  const seed = chooseSeed()
  const prng = new Prng(seed)
  const backend = yield* Backend
  const time = { millis: yield* Clock.currentTimeMillis }
  const withTime = Effect.provideService(Clock.Clock, manualClock(yield* Clock.Clock, time))
  const open = () => Layer.build(Store.layer(Layer.succeed(Backend, backend)))
  const processes = [yield* open(), yield* open()]
  const run = <A>(step: Step<A>) =>
    withTime(Effect.provideContext(step, Context.add(prng.pick(processes), IsClient, true)))
  const [isAlive] = Object.values(looks)
  const client = (look: Step<boolean>, renews: boolean, pause: Step) =>
    Effect.gen(function* () {
      const isThere = yield* look
      if (isThere && renews) yield* put({ timeToLive: Duration.infinity })
      yield* log.offer(isThere ? (renews ? "renewed" : "alive") : "ended")
      yield* pause
    }).pipe(Tx.transact, run)

  const play = Effect.fnUntraced(function* (name: string, order: (typeof orders)[number]) {
    const [hasLooked, mayCommit] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const yields = () => Effect.repeat(Effect.yieldNow, { times: prng.below(4) })
    yield* run(Effect.andThen(log.clear, put({ timeToLive: holdMillis })))
    const pause = Effect.all([hasLooked.open, mayCommit.await, yields()])
    const early = yield* Effect.forkChild(client(prng.pick(Object.values(looks)), prng.chance(0.8), pause))
    yield* Effect.raceFirst(hasLooked.await, Fiber.join(early))
    time.millis += holdMillis
    if (order !== "late") yield* mayCommit.open
    if (order === "early") yield* Fiber.join(early)
    const late = Array.from({ length: prng.between(1, 3) }, () => client(looks[name]!, prng.chance(0.3), yields()))
    yield* Effect.all(late, { concurrency: "unbounded" })
    yield* Effect.andThen(mayCommit.open, Fiber.join(early))
    const seen = yield* run(log.values())
    const history = `${name}, ${order}: the commits have seen [${seen.join(", ")}]. WEFT_SEED=${seed}`
    const isSerial = /^(alive )*(renewed (alive |renewed )*|(ended )*)$/.test(`${seen.join(" ")} `)
    ensure(isSerial && seen.length === late.length + 1, history)
    ensure((yield* run(isAlive!)) === seen.includes("renewed"), `The final state is wrong. ${history}`)
  })

  // The first write stores the Schema of the log, which would be a conflict.
  yield* run(log.offer("alive"))
  for (let round = 0; round < (isFullScale ? 20 : 1); round++)
    for (const name of Object.keys(looks)) for (const order of orders) yield* play(name, order)
}, Effect.scoped)

export const expiryLaws = Object.entries(holds).map(([name, hold]) => ({
  name: `expiry is serializable in ${name}`,
  run: checkExpiry(hold)
}))
