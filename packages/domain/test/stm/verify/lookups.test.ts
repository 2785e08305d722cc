/**
 * A `get` outside a transaction fetches its key before it runs (`FirstReads`). It must behave like a `get` inside a
 * transaction. In simulated time. `WEFT_SEED=n` replays a run.
 */
import { Array, Effect, Option, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import { allKeys } from "../../../src/admin/backup/copyStore.ts"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { withOutageRetries } from "../../../src/backend/Outages.ts"
import { maxRecentCommits } from "../../../src/core/machine/KeyLog.ts"
import { DMap, Lock, type Store, Tx } from "../../../src/index.ts"
import { DirectWriter } from "../../../src/backend/DirectWriter.ts"
import * as FarStore from "../../support/FarStore.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "./support/farStore.ts"

const types = { key: Schema.Int, value: Schema.Int }
const numbers = DMap.make("numbers", types)

const simulate = <A>(program: () => Generator<Effect.Effect<any, unknown, Scope.Scope>, A>, seed = 0) =>
  new Sim({ seed }).run(Effect.scoped(Effect.gen(program)))

const first = chooseSeed()
const seeds = Array.makeBy(isFullScale ? 500 : 12, (i) => first + i)

it.each(seeds)("no get is older than a call that has ended before it (replay: WEFT_SEED=%i)", (seed) =>
  simulate(function* () {
    const random = new Prng(seed)
    const server = MemoryBackend.make()
    const newEpoch = Effect.suspend(() => Effect.orDie(server.raiseEpoch!(server.sync!.version)))
    const open = () =>
      farStore(server)({
        hasCache: random.chance(0.8),
        millis: () => (random.chance(0.1) ? random.below(8) : 1),
        faults: FaultyBackend.make({ seed, rates: { delayRequest: 0.03, delayReply: 0.05, newEpoch: 0.005 }, newEpoch })
      })
    const processes = [yield* open(), yield* open(), yield* open()]
    /** Each key counts up. These are the highest values that a call has returned, and the increments that have begun. */
    const [ended, begun] = [Array.replicate(0, 4), Array.replicate(0, 4)]
    const orZero = (n: Option.Option<number>) => Option.getOrElse(n, () => 0)
    const call = Effect.gen(function* () {
      const [key, roll] = [random.below(ended.length), random.below(40)]
      // This many keys make other processes unsubscribe from the channel.
      if (roll === 0) return yield* numbers.setMany(Array.makeBy(200, (i) => [100 + i, i]))
      const increment = Effect.suspend(() => {
        begun[key]!++
        const update = numbers.modifyAt(key, (n) => Option.some(orZero(n) + 1))
        return Tx.transact(Effect.andThen(update, numbers.get(key)))
      })
      const least = ended[key]!
      const found = orZero(yield* roll < 8 ? increment : roll < 12 ? Tx.transact(numbers.get(key)) : numbers.get(key))
      expect(found).toBeGreaterThanOrEqual(least)
      expect(found).toBeLessThanOrEqual(begun[key]!)
      ended[key] = Math.max(ended[key]!, found)
    })
    const step = Effect.suspend(() =>
      Effect.delay(random.chance(0.1) ? Effect.timeoutOption(call, random.below(4)) : call, random.below(6))
    )
    const callers = [...processes, processes[0]!].map(({ run }) => run(Effect.replicateEffect(step, 80)))
    yield* Effect.all(callers, { concurrency: "unbounded" })
  }, seed)
)

type Around = <A, E>(get: Effect.Effect<A, E, Store>) => Effect.Effect<A, unknown, Store>

describe.each<readonly [string, Around]>([
  ["by itself", (get) => get],
  ["in a transaction", (get) => Tx.transact(get)]
])("a get %s", (_, around) => {
  it.each([false, true])("does not read a replaced store with the Schemas of the old one (cache: %s)", (hasCache) =>
    simulate(function* () {
      const server = MemoryBackend.make()
      const [reader, other] = [yield* farStore(server)({ hasCache }), yield* farStore(server)()]
      yield* reader.run(Effect.andThen(numbers.set(1, 1), numbers.get(1)))
      const base = server.sync!.version
      const writer = yield* DirectWriter.make(server)
      yield* writer.commit({ base, reads: [], writes: [{ _tag: "DeleteRange", ...allKeys }] })
      yield* server.raiseEpoch!(base)
      yield* other.run(DMap.make("numbers", { ...types, key: Schema.String }).set("1", 1))
      expect(yield* Effect.flip(reader.run(around(numbers.get(1))))).toMatchObject({
        reason: { _tag: "SchemaMismatch" }
      })
    })
  )

  it("reads a value whose Schema another release has stored since", () =>
    simulate(function* () {
      const open = farStore()
      const [older, newer] = [yield* open({ hasCache: true }), yield* open()]
      const usersWith = <F extends Schema.Struct.Fields>(more: F) => Schema.Struct({ name: Schema.String, ...more })
      const before = DMap.make("users", { ...types, value: usersWith({}) })
      const after = DMap.make("users", { ...types, value: usersWith({ age: Schema.optionalKey(Schema.Int) }) })
      yield* older.run(before.set(1, { name: "a" }))
      yield* newer.run(after.set(1, { name: "b", age: 3 }))
      const get = older.run(around(before.get(1)))
      expect(yield* get).toEqual(Option.some({ name: "b" }))
      const { calls } = older.counts
      yield* get
      expect(older.counts.calls - calls).toBe(1)
    }))

  it("finds a cached key that was renewed in time, however late the reply is", () =>
    simulate(function* () {
      const open = farStore()
      const delays: Array<number> = []
      const [reader, other] = [yield* open({ hasCache: true, millis: () => delays.shift() ?? 1 }), yield* open()]
      yield* other.run(numbers.set(1, 7, { timeToLive: 500 }))
      yield* reader.run(Effect.andThen(numbers.get(1), Effect.sleep(50)))
      delays.push(1, 800)
      yield* Effect.forkChild(Effect.delay(other.run(numbers.set(1, 7, { timeToLive: 9000 })), 50))
      expect(yield* reader.run(around(numbers.get(1)))).toEqual(Option.some(7))
    }))

  it("fails after one call on a cached value that it can't decode", () =>
    simulate(function* () {
      const open = farStore()
      const [older, newer] = [yield* open({ hasCache: true }), yield* open()]
      const rolesOf = (...names: Array<string>) => DMap.make("roles", { ...types, value: Schema.Literals(names) })
      const before = rolesOf("a", "b")
      yield* older.run(before.set(1, "a"))
      yield* newer.run(rolesOf("a", "b", "c").set(1, "c"))
      const get = Effect.flip(older.run(around(before.get(1))))
      yield* get
      const { calls } = older.counts
      expect(yield* get).toMatchObject({ reason: { _tag: "Undecodable" } })
      expect(older.counts.calls - calls).toBe(1)
    }))

  it("fails in an outage, or retries under withOutageRetries", () =>
    simulate(function* () {
      let failures = 0
      const there = Effect.suspend(() => (failures-- > 0 ? Effect.fail(unavailable("down")) : Effect.sleep(1)))
      const { engine, run } = yield* FarStore.openProcess(FarStore.remote(MemoryBackend.make(), { there }))
      let reported = 0
      engine.reporter!.failed = () => void reported++
      const get = around(numbers.get(1))
      yield* run(numbers.set(1, 7))
      failures = 3
      expect(yield* Effect.flip(run(get))).toMatchObject({ reason: { _tag: "Unavailable" } })
      expect(yield* run(withOutageRetries(get))).toEqual(Option.some(7))
      expect(reported).toBe(1)
    }))

  it("is refused under a lock that is gone", () =>
    simulate(function* () {
      const { run } = yield* farStore()()
      yield* run(numbers.set(1, 7))
      const underLock = yield* run(Lock.write("/numbers").withLock(Effect.context<Store>()))
      const late = Effect.delay(Effect.provideContext(around(numbers.get(1)), underLock), 10)
      expect(String(yield* Effect.exit(late))).toContain("already released")
    }))

  it("counts as one transaction that has only read", () =>
    simulate(function* () {
      const { run, stats } = yield* farStore()()
      yield* run(numbers.set(1, 7))
      const { attempts, readOnly } = stats
      yield* run(around(numbers.get(1)))
      expect(stats).toMatchObject({ attempts: attempts + 1, readOnly: readOnly + 1 })
    }))
})

it.each([0, maxRecentCommits])("a get sees a change of its cached key %i commits ago, without a conflict", (later) =>
  simulate(function* () {
    const open = farStore()
    const [reader, other] = [yield* open({ hasCache: true }), yield* open()]
    yield* reader.run(numbers.set(1, 1))
    yield* other.run(numbers.set(1, 2))
    yield* other.run(Effect.replicateEffect(numbers.set(2, 0), later))
    expect(yield* reader.run(numbers.get(1))).toEqual(Option.some(2))
    expect(reader.stats).toMatchObject({ localConflicts: 0, foreignConflicts: 0 })
  })
)
