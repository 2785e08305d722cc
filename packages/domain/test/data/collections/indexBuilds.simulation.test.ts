/**
 * Builds (backfills) of indexes by several processes must finish and equal the data, despite requests that time out,
 * kills and pauses. Time is simulated.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { Backend } from "../../../src/backend/Backend.ts"
import { limitExceeded } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { Write } from "../../../src/core/commits/Commit.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { maxBuildItems } from "../../../src/data/collections/map/builds/indexEntries.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { firstLength } from "../../../src/stm/store/PageLength.ts"
import * as FarStore from "../../support/FarStore.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"
import { Situations } from "../../support/Situations.ts"
import { until } from "../../support/until.ts"

const options = { key: Schema.Int, value: Schema.Int }
const plain = DMap.make("numbers", options)

const inSim = <A, E>(test: Effect.Effect<A, E, any>, seed = 1) =>
  new Sim({ seed }).run(test.pipe(Effect.scoped, Effect.orDie, Effect.provide(Logger.layer([]))) as Effect.Effect<A>)

/**
 * Starts a process. While it `isStopped`, its calls don't reach the store. `seen` has the values passed to its index
 * key function. `first` and `second` are the map with one index, and with two and a total.
 */
const startProcess = Effect.fnUntraced(function* (server: Backend["Service"]) {
  const state = { isStopped: false, seen: new Set<number>() }
  const there: Effect.Effect<void> = Effect.suspend(() =>
    state.isStopped ? Effect.andThen(Effect.sleep(10), there) : Effect.sleep(1)
  )
  const { run } = yield* FarStore.openProcess(FarStore.uncached(server, { there }))
  yield* Effect.addFinalizer(() => Effect.sync(() => (state.isStopped = false)))
  const of = (n: number) => {
    state.seen.add(n)
    return [n]
  }
  const same = { key: Schema.Int, of, unique: true } as const
  const rest = { key: Schema.Int, of: (n: number) => [n % 5] }
  const first = DMap.indexed("numbers", { ...options, indexes: { same } })
  const second = DMap.indexed("numbers", { ...options, indexes: { same, rest }, totals: { rests: rest } })
  return Object.assign(state, { run, first, second })
})

type Process = Effect.Success<ReturnType<typeof startProcess>>

const fill = Effect.fnUntraced(function* (count: number, offset = 0) {
  for (let from = 0; from < count; from += 50)
    yield* plain.setMany(Array.from({ length: 50 }, (_, i) => [from + i, offset + from + i] as const))
})

const count = 4_000

const filledStore = Effect.gen(function* () {
  const server = MemoryBackend.make()
  yield* (yield* FarStore.openProcess(server)).run(fill(count))
  return server
})

const eachMillisecond = { pause: Effect.sleep(1), maxPauses: 2_000 }

/** Sends sign-ups with a time limit until one succeeds. Returns how long that took, in milliseconds. */
const timeToServe = Effect.fnUntraced(function* ({ first, run }: Process, limit: number) {
  const began = yield* Clock.currentTimeMillis
  const signUp = run(Effect.isSuccess(Effect.timeout(Tx.transact(first.set(-1, -1)), limit)))
  yield* until(signUp, (hasSucceeded) => hasSucceeded, eachMillisecond)
  return (yield* Clock.currentTimeMillis) - began
})

it("requests with a short timeout succeed within the time of two builds", async () => {
  const withLimit = (limit: number) =>
    inSim(Effect.flatMap(Effect.flatMap(filledStore, startProcess), (process) => timeToServe(process, limit)))
  const build = await withLimit(Infinity)
  // The second timeout is even shorter than the time to open the map.
  for (const limit of [build / 3, 20]) expect(await withLimit(limit)).toBeLessThan(2 * build)
})

it("one process builds, and another one resumes the build where the first has died", () =>
  inSim(
    Effect.gen(function* () {
      const server = yield* filledStore
      const [builder, other] = [yield* startProcess(server), yield* startProcess(server)]
      yield* builder.run(builder.first.size)
      yield* until(() => builder.seen.has(700), eachMillisecond)
      yield* Effect.forkScoped(
        other.run(Effect.provide(Effect.void, Migrations.layerCheck([other.first], { maxIndexEntries: 0 })))
      )
      yield* until(() => builder.seen.has(3_000), eachMillisecond)
      builder.isStopped = true
      expect(yield* other.run(DMap.storedIndexes(plain))).toMatchObject([{ state: "building", indexed: 2_048 }])
      yield* Effect.sleep(500)
      expect(other.seen.size).toBe(firstLength + maxBuildItems)
      expect(yield* timeToServe(other, 30)).toBeLessThan(1_000)
      expect([other.seen.has(2_047), other.seen.has(2_048)]).toEqual([false, true])
      expect(yield* other.run(other.first.by.same.count())).toBe(count + 1)
    })
  ))

it("entries that a builder read before a clear are not indexed, even if another process restarts the build", () =>
  inSim(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const direct = yield* FarStore.openProcess(server)
      yield* direct.run(fill(50))
      /** Starts a build, and holds its commits from the first one that `mustWait`. */
      const heldBuilder = Effect.fnUntraced(function* (mustWait: (keys: string, process: Process) => boolean) {
        const [arrived, released] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
        const commit: typeof server.commit = (requests) =>
          mustWait(
            requests.flatMap(({ writes }) => writes.map((write) => ("key" in write ? write.key : ""))).join(),
            process
          )
            ? Effect.andThen(arrived.open, Effect.andThen(released.await, server.commit(requests)))
            : server.commit(requests)
        const process: Process = yield* startProcess({ ...server, commit })
        const built = yield* Effect.forkScoped(process.run(process.first.by.same.count()))
        yield* arrived.await
        return { released, built }
      })
      const builderAfterItsRead = heldBuilder((_, { seen }) => seen.size > 0)
      // Leaves an index that is building, and has no progress.
      const first = yield* builderAfterItsRead
      yield* direct.run(Effect.andThen(plain.clear, fill(50)))
      const late = yield* heldBuilder((keys, { seen }) => keys.includes("build") && seen.size === 0)
      const early = yield* builderAfterItsRead
      yield* direct.run(plain.clear)
      const cleared = server.sync!.version
      yield* late.released.open
      yield* until(() => server.sync!.version > cleared, { pause: Effect.sleep(0.1), maxPauses: 100 })
      yield* Effect.andThen(early.released.open, first.released.open)
      expect(yield* Fiber.joinAll([early.built, late.built])).toEqual([0, 0])
    })
  ))

it("processes that end after one request complete a build", () =>
  inSim(
    Effect.gen(function* () {
      const server = yield* filledStore
      const shortLife = Effect.flatMap(startProcess(server), ({ first, run }) =>
        run(Effect.andThen(first.get(1), DMap.storedIndexes(first)))
      )
      yield* until(Effect.scoped(shortLife), ([index]) => index!.state === "ready", { maxPauses: count / 500 })
    })
  ))

it("a short-lived process advances a build although a dead builder holds its lease", () =>
  inSim(
    Effect.gen(function* () {
      const server = yield* filledStore
      const builder = yield* startProcess(server)
      yield* builder.run(builder.first.size)
      yield* until(() => builder.seen.has(700), eachMillisecond)
      builder.isStopped = true
      const { first, run } = yield* startProcess(server)
      yield* run(first.get(1))
      expect(yield* run(DMap.storedIndexes(first))).toMatchObject([{ indexed: 2 * (firstLength + maxBuildItems) }])
    })
  ))

const disturbances = ["kill", "pause", "clear", "lost commits"] as const
const situations = new Situations([...disturbances, "short page", "short step", "builds at two positions"])

/** Makes a store that may refuse the usual pages and steps of a build as too large. */
const withSmallLimits = (random: Prng.Prng) => {
  const [maxItems, maxWrites] = [260 + random.below(300), 300 + random.below(400)]
  const memory = MemoryBackend.make()
  const refuse = (situation: "short page" | "short step", limit: string) => {
    situations.note(situation)
    return Effect.fail(limitExceeded("Too large", { limit, max: 0, actual: 1 }))
  }
  const server: Backend["Service"] = {
    ...memory,
    read: (request) =>
      Effect.tap(memory.read(request), ({ ranges }) =>
        ranges.some((entries, i) => entries.length > maxItems && request.ranges[i]!.limit! <= maxBuildItems)
          ? refuse("short page", "answerBytes")
          : Effect.void
      ),
    commit: (requests) =>
      requests.some(({ writes }) => writes.length > maxWrites)
        ? refuse("short step", "requestWrites")
        : memory.commit(requests)
  }
  return { memory, server }
}

/**
 * Returns an effect that undoes all commits from now on, and begins a new epoch, as a failover to a lagging replica
 * does.
 */
const failoverToNow = (memory: Backend["Service"]) => {
  const [sync, all] = [memory.sync!, { start: "", end: "\xff\xff" }]
  const kept = sync.range(all).map(({ cell: { value }, key }): Write => ({ _tag: "Set", key, value }))
  return Effect.suspend(() => {
    const writes: ReadonlyArray<Write> = [{ _tag: "DeleteRange", ...all }, ...kept]
    const request = { id: { client: "replica", sequence: 1 }, resolvedBelow: 1, base: sync.version, atMillis: 0 }
    expect(sync.commit([{ ...request, reads: [], ranges: [], writes }])).toMatchObject([{ _tag: "Committed" }])
    return memory.raiseEpoch!(sync.version)
  })
}

/** One process begins to build an index, and meets a fault. A second process adds another index and a total. */
const history = Effect.fnUntraced(function* (seed: number) {
  const random = Prng.make(seed)
  const { memory, server } = withSmallLimits(random)
  const direct = yield* FarStore.openProcess(memory)
  const size = 1_200
  yield* direct.run(fill(size))
  const [early, late] = [yield* startProcess(server), yield* startProcess(server)]
  let next = 100_000
  const write = Effect.suspend(() => {
    const key = random.below(size)
    return random.chance(0.3) ? Effect.asVoid(plain.remove(key)) : plain.set(key, next++)
  })
  yield* Effect.forkScoped(direct.run(Effect.repeat(Effect.delay(write, 10), { times: 50 })))
  yield* early.run(early.first.size)
  const disturbance = disturbances[seed % disturbances.length]!
  situations.note(disturbance)
  const failover = failoverToNow(memory)
  if (disturbance === "lost commits") yield* direct.run(fill(size, 10_000))
  yield* until(() => early.seen.size > 900, eachMillisecond)
  early.isStopped = true
  if (disturbance === "clear") yield* direct.run(Effect.andThen(plain.clear, fill(size, 10_000)))
  else if (disturbance === "lost commits") yield* failover
  else yield* Effect.sleep(random.pick([0, 1_100, 1_100]))
  const [ahead] = yield* direct.run(DMap.storedIndexes(plain))
  const { second } = late
  yield* late.run(second.size)
  situations.note("builds at two positions", ahead!.indexed! > 0 && late.seen.size > 0)
  early.isStopped = disturbance === "kill"
  const request = Effect.all([second.set(-1, 5_000), second.by.rest.keys({ limit: 1 }), second.totals.rests.get(0)])
  yield* until(late.run(Effect.isSuccess(Effect.timeout(request, 60))), (isServed) => isServed, {
    ...eachMillisecond,
    maxPauses: 50
  })
  const reads = Effect.all([plain.entries(), second.by.same.keys(), second.by.rest.count(), second.totals.rests.get(0)])
  const [entries, byValue, rests, total] = yield* late.run(Tx.transact(reads))
  expect(byValue).toEqual(entries.toSorted(([, a], [, b]) => a - b).map(([key]) => key))
  expect([rests, total.count]).toEqual([entries.length, entries.filter(([, n]) => n % 5 === 0).length])
})

it("overlapping builds finish and match the data, despite faults and small store limits", async () => {
  const first = Prng.chooseSeed()
  for (let seed = first; seed < first + (isFullScale ? 300 : 6); seed++) {
    await inSim(history(seed), seed).catch((cause) => {
      throw new Error(`Replay: WEFT_SEED=${seed}`, { cause })
    })
  }
  situations.assertAllReached()
})

it("a burst of first requests opens the indexes once", () =>
  inSim(
    Effect.gen(function* () {
      const { run } = yield* Effect.flatMap(filledStore, startProcess)
      let calls = 0
      const of = (n: number) => {
        calls++
        return [n]
      }
      const map = DMap.indexed("numbers", { ...options, indexes: { same: { key: Schema.Int, of } } })
      yield* run(Effect.replicateEffect(map.get(1), 20, { concurrency: "unbounded" }))
      expect(calls).toBeLessThan(2 * maxBuildItems)
    })
  ))
