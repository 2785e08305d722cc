/**
 * A tuple whose lease has failed backs off, and then returns to its position. Promotion moves a tuple whose backoff has
 * ended (a due tuple) back into the indexes. All in simulated time.
 */
import { Clock, Effect, Fiber, Layer, Option, References, Schema, type Scope, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { Backup, Migrations, Move, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { jsonValue } from "@weft/domain/core/values/JsonValue"
import { deliveriesOf, failureOf } from "@weft/domain/core/values/ValueMetadata"
import { storeError } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Denied } from "@weft/domain/StoreError"
import * as FarStore from "@weft/domain/test/FarStore"
import { Sim } from "@weft/domain/testing/Sim"
import { Operation } from "@weft/domain/unstable"
import { rangeOf } from "../src/internal/SpaceKeys.ts"
import { keysOf } from "../src/internal/SpaceStatus.ts"
import * as LocalTupleSpace from "../src/LocalTupleSpace.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any, type Definition, type TupleSpace } from "../src/TupleSpace.ts"

type Service = Backend["Service"]
type Space = TupleSpace<typeof tuple.Type, {}, Store>
type Limits = Omit<Definition<typeof tuple, {}>, "tuple">
type Work<A = unknown> = Effect.Effect<A, unknown, Store | Scope.Scope>

const tuple = Schema.Tuple([Schema.String, Schema.Int])
const task = ["task", any] as const
const keys = keysOf("tasks")
const stored = (limits?: Limits): Space => StoreTupleSpace.make("tasks", { tuple, ...limits })
const local = (limits?: Limits): Space => LocalTupleSpace.make("tasks", { tuple, ...limits })
const inMemory = (same: Service) => same
const openProcess = (backend: Service) => FarStore.openProcess(backend, { reportInterval: 0 })

/** Runs a test in a process that has `connect`ed to a new store. */
const simulate = (connect: (server: Service) => Service, test: (server: Service, sim: Sim) => Work) => {
  const [sim, server] = [new Sim({ idleIterations: 1 }), durable()]
  const program = Effect.flatMap(openProcess(connect(server)), ({ run }) => run(test(server, sim)))
  return sim.run(Effect.provideService(Effect.scoped(Effect.asVoid(program)), References.MinimumLogLevel, "None"))
}

const durable = (): Service => {
  const memory = MemoryBackend.make()
  return { ...memory, capabilities: { ...memory.capabilities, durability: "disk", reach: "host", isEphemeral: false } }
}

const layerOf = (server: Service) => Layer.succeed(Backend, FarStore.delayed(server))

const fail = (space: Space, n: number, kind = "task") =>
  Effect.flip(Effect.scoped(Effect.andThen(space.takeLeased([kind, n]), Effect.fail("503"))))

const addAndFail = (space: Space, n: number, kind = "task") =>
  Effect.andThen(space.out([kind, n]), fail(space, n, kind))

const numbersIn = (space: Space) => Effect.map(space.readAll(task), (all) => all.map(([, n]) => n))
const seconds = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.gen(function* () {
    const start = yield* Clock.currentTimeMillis
    yield* self
    return Math.round(((yield* Clock.currentTimeMillis) - start) / 1000)
  })

const cellsUnder = (prefix: string) => Operation.make(Store, "cells", (tx) => tx.range(rangeOf(prefix)))
const cellsInBackoff = Effect.map(
  Effect.forEach([keys.delayed, keys.entriesOf(keys.delayed)], cellsUnder),
  (both) => both.flat().length
)

const first = ([[, n] = ["", -1]]: ReadonlyArray<typeof tuple.Type>) => n
const searches: Record<string, (space: Space) => Work<number>> = {
  take: (space) => Effect.map(space.take(task), ([, n]) => n),
  read: (space) => Effect.map(space.read(task), ([, n]) => n),
  takeLeased: (space) => Effect.map(space.takeLeased(task), ({ tuple }) => tuple[1]),
  takeIfPresent: (space) => Effect.map(space.takeIfPresent(task), (found) => first(Option.toArray(found))),
  readIfPresent: (space) => Effect.map(space.readIfPresent(task), (found) => first(Option.toArray(found))),
  takeAll: (space) => Effect.map(space.takeAll(task), first),
  readAll: (space) => Effect.map(space.readAll([any, any]), first)
}

describe.each([
  ["a local space", local, inMemory],
  ["a store in memory", stored, inMemory],
  ["a store on a network", stored, FarStore.remote]
])("%s", (_, make, connect) => {
  it.each(Object.entries(searches))("%s skips a tuple in backoff, and then finds it at its position", (_, search) =>
    simulate(connect, () =>
      Effect.gen(function* () {
        const space = make()
        yield* addAndFail(space, 1)
        yield* space.out(["task", 2])
        expect(yield* search(space)).toBe(2)
        yield* space.out(["task", 3])
        yield* Effect.sleep(1_100)
        expect(yield* search(space)).toBe(1)
      })
    )
  )

  it.each(["take", "read", "takeLeased"])("a waiting %s wakes when a backoff ends, whichever began first", (name) =>
    simulate(connect, () =>
      Effect.gen(function* () {
        const space = make({ redeliverAfter: "5 seconds" })
        yield* addAndFail(space, 1)
        expect(yield* seconds(searches[name]!(space))).toBe(5)
        yield* space.takeAll(task)
        yield* space.out(["task", 2])
        const waiting = yield* Effect.scoped(
          Effect.andThen(
            space.takeLeased(task),
            Effect.tap(Effect.forkDetach(Effect.scoped(searches[name]!(space))), Effect.sleep(100))
          )
        )
        expect(yield* seconds(Fiber.join(waiting))).toBe(5)
      })
    )
  )

  it("doubles the backoff, and keeps a dead letter after maxDeliveries", () =>
    simulate(connect, () =>
      Effect.gen(function* () {
        const space = make({ maxDeliveries: 4, maxTuples: 1 })
        yield* space.out(["task", 1])
        expect(yield* Effect.replicateEffect(seconds(fail(space, 1)), 4)).toEqual([0, 1, 2, 4])
        expect(yield* Effect.timeoutOption(space.read(task), "1 minute")).toEqual(Option.none())
        expect(yield* Effect.flip(space.out(["task", 2]))).toMatchObject({ reason: { limit: "maxTuples" } })
      })
    ))

  it("a tuple backs off from its fourth interrupted lease on, and no interruption counts as a delivery", () =>
    simulate(connect, () =>
      Effect.gen(function* () {
        const space = make({ maxDeliveries: 1 })
        yield* space.out(["task", 1])
        const interrupted = Effect.exit(Effect.scoped(Effect.andThen(space.takeLeased(task), Effect.interrupt)))
        expect(yield* Effect.replicateEffect(seconds(interrupted), 7)).toEqual([0, 0, 0, 0, 1, 2, 4])
      })
    ))

  it("frees the capacity of a tuple that expires in its backoff", () =>
    simulate(connect, () =>
      Effect.gen(function* () {
        const space = make({ maxTuples: 1, redeliverAfter: "1 day" })
        yield* space.out(["task", 1], { timeToLive: "10 seconds" })
        yield* fail(space, 1)
        yield* Effect.sleep("12 seconds")
        yield* Effect.retry(Effect.delay(space.out(["task", 2]), 100), { times: 1 })
        expect(yield* numbersIn(space)).toEqual([2])
      })
    ))

  it("has no timer for a backoff while nothing waits", () =>
    simulate(connect, (_, sim) =>
      Effect.gen(function* () {
        const space = make({ redeliverAfter: "30 days" })
        const timersWhenIdle = Effect.map(Effect.sleep("5 minutes"), () => sim.timers)
        yield* space.out(["task", 1])
        yield* Effect.scoped(Effect.flatMap(space.takeLeased(task), ({ done }) => done))
        const before = yield* timersWhenIdle
        yield* addAndFail(space, 2)
        yield* Effect.timeoutOption(space.take(task), "1 second")
        expect(yield* timersWhenIdle).toBe(before)
      })
    ))

  it("loses no tuple if redeliverAfter throws", () =>
    simulate(connect, () =>
      Effect.gen(function* () {
        const space = make({ redeliverAfter: () => Number.NaN })
        yield* space.out(["task", 1])
        expect(String(yield* Effect.flip(Effect.sandbox(Effect.scoped(space.takeLeased(task)))))).toContain(
          "redeliverAfter"
        )
        expect(yield* numbersIn(space)).toEqual([1])
      })
    ))
})

describe("in a store", () => {
  const test = (title: string, body: (server: Service, sim: Sim) => Work) =>
    it(title, () => simulate(FarStore.remote, body))
  const space = stored()

  test("a dead letter records its last error and its number of deliveries", () =>
    Effect.gen(function* () {
      const space = stored({ maxDeliveries: 2 })
      yield* addAndFail(space, 1)
      yield* fail(space, 1)
      const letters = yield* cellsUnder(keys.dead)
      expect(letters.map(({ value }) => [deliveriesOf(value), failureOf(value)])).toEqual([[2, "503"]])
    }))

  test("a transaction and a live query wake at the end of a backoff", () =>
    Effect.gen(function* () {
      yield* addAndFail(space, 1)
      const counts = Stream.runCollect(Stream.take(Tx.live(space.count(task)), 2))
      expect(yield* counts).toEqual([0, 1])
      yield* fail(space, 1)
      expect(yield* seconds(Tx.transact(space.take(task)))).toBe(2)
      expect(yield* cellsInBackoff).toBe(0)
    }))

  test("a process that may only read sees due tuples in their order, also with a new template", (server) =>
    Effect.gen(function* () {
      const denied = Effect.fail(storeError(new Denied({ message: "read only" })))
      const reader = yield* openProcess(FarStore.remote({ ...server, commit: () => denied }))
      for (const n of [1, 2, 3, 4, 5, 6, 7]) yield* space.out(["task", n])
      for (const n of [7, 4, 1, 2]) yield* fail(space, n)
      yield* addAndFail(space, 4, "other")
      expect(yield* reader.run(space.read(["task", 2]))).toEqual(["task", 2])
      yield* Effect.sleep(100)
      const all = yield* reader.run(Tx.transact(Effect.all([numbersIn(space), space.count([any, 4])])))
      expect(all).toEqual([[1, 2, 3, 4, 5, 6, 7], 2])
      expect(yield* cellsInBackoff).toBe(10)
    }))

  test("a waiting reader sees a due tuple that is taken before its promotion", (server) =>
    Effect.gen(function* () {
      yield* addAndFail(space, 1)
      const slow = yield* openProcess(FarStore.remote(server, { there: Effect.sleep(100) }))
      const reading = yield* Effect.forkChild(slow.run(space.read([any, any])))
      yield* Effect.sleep(1_010)
      expect(yield* space.take(task)).toEqual(["task", 1])
      expect(yield* Effect.timeout(Fiber.join(reading), "5 seconds")).toEqual(["task", 1])
    }))

  test("a search promotes a due tuple, also into an index that was created during its backoff", () =>
    Effect.gen(function* () {
      yield* addAndFail(space, 1)
      expect(yield* space.count([any, 1])).toBe(0)
      yield* Effect.sleep(1_100)
      expect(yield* space.count([any, 1])).toBe(1)
      yield* Effect.sleep(1_000)
      expect([yield* cellsInBackoff, yield* space.count([any, 1])]).toEqual([0, 1])
    }))

  it("a take reads no tuple in backoff, and first promotes a large backlog", () => {
    let entriesRead = 0
    const counting = (server: Service): Service =>
      FarStore.uncached({
        ...server,
        read: (request) =>
          Effect.tap(server.read(request), ({ ranges }) => Effect.sync(() => (entriesRead += ranges.flat().length)))
      })
    return simulate(inMemory, (server) =>
      Effect.gen(function* () {
        const [space, { run }] = [stored({ redeliverAfter: "1 minute" }), yield* openProcess(counting(server))]
        const all = Array.from({ length: 300 }, (_, n) => n)
        for (const n of all) yield* space.out(["task", n])
        for (const n of all.toReversed()) yield* fail(space, n)
        expect(yield* run(space.takeIfPresent(task))).toEqual(Option.none())
        expect(entriesRead).toBeLessThan(30)
        yield* Effect.sleep("2 minutes")
        expect(yield* run(Tx.transact(space.take(task)))).toEqual(["task", 0])
        expect(yield* cellsInBackoff).toBe(0)
      })
    )
  })

  test("the tuples of a dead process return after different backoffs", (server) =>
    Effect.gen(function* () {
      let isDead = false
      const there = Effect.suspend(() => (isDead ? Effect.sleep("1 hour") : Effect.void))
      const dying = yield* openProcess(FarStore.remote(server, { there }))
      const space = stored({ redeliverAfter: "1 minute" })
      for (let n = 0; n < 8; n++) yield* Effect.andThen(space.out(["task", n]), dying.run(space.takeLeased(task)))
      isDead = true
      const gaps = yield* Effect.replicateEffect(seconds(space.take(task)), 8)
      expect(gaps.filter((gap) => gap > 0).length).toBeGreaterThan(4)
      isDead = false
    }))

  for (const [name, wait] of Object.entries<(space: Space) => Work>({
    "a read": (space) => space.read(task),
    "a read in a transaction": (space) => Tx.transact(space.read(task)),
    "a take in a transaction": (space) => Tx.transact(space.take(task))
  }))
    test(`${name} gets the tuple of a dead process, although no process has a session`, (server) =>
      Effect.gen(function* () {
        let isDead = false
        const there = Effect.suspend(() => (isDead ? Effect.sleep("1 hour") : Effect.void))
        const dying = yield* openProcess(FarStore.remote(server, { there }))
        const space = stored()
        yield* dying.run(Effect.andThen(space.out(["task", 1]), space.takeLeased(task)))
        isDead = true
        expect(yield* Effect.timeoutOption(wait(space), "1 minute")).toEqual(Option.some(["task", 1]))
        isDead = false
      }))

  test("a tuple keeps its backoff through a backup and a move", (server) =>
    Effect.gen(function* () {
      const space = stored({ redeliverAfter: "1 minute" })
      yield* addAndFail(space, 1)
      const [restored, moved] = [durable(), durable()]
      const backup = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
      yield* (yield* openProcess(restored)).run(Backup.restore(backup))
      yield* Move.run({ from: layerOf(server), to: layerOf(moved), name: "new", force: true })
      const waitIn = (copy: Service) => Effect.flatMap(openProcess(copy), ({ run }) => seconds(run(space.take(task))))
      for (const waited of yield* Effect.forEach([restored, moved], waitIn, { concurrency: 2 }))
        expect(waited).toBeGreaterThan(50)
    }))

  test("a migration gives a tuple in backoff its new index entries", () =>
    Effect.gen(function* () {
      const migrated = StoreTupleSpace.make("tasks", {
        tuple: Schema.Tuple([Schema.String, Schema.String]),
        migrations: [Migrations.migration(tuple, ([, n]) => ["job", `#${n}`] as const)]
      })
      yield* addAndFail(stored({ redeliverAfter: "1 minute" }), 1)
      expect(yield* Migrations.migrate(migrated)).toMatchObject({ rewritten: 1 })
      expect(yield* seconds(migrated.take(["job", "#1"]))).toBeGreaterThan(50)
      expect([yield* cellsInBackoff, yield* cellsUnder(keys.entries)]).toEqual([0, []])
    }))

  test("an unreadable tuple in backoff fails only the searches that it may match, and can be removed", () =>
    Effect.gen(function* () {
      const narrow = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.Literal("task"), Schema.Int]) })
      const wide = StoreTupleSpace.make("tasks", {
        tuple: Schema.Tuple([Schema.Literals(["task", "new"]), Schema.Int])
      })
      expect(yield* narrow.count(task)).toBe(0)
      for (const n of [1, 2]) {
        yield* Effect.scoped(Effect.andThen(wide.out(["new", n]), wide.takeLeased(["new", n])))
        if (n === 1) yield* Effect.sleep(1_100)
        expect(yield* narrow.count(task)).toBe(0)
      }
      yield* Migrations.removeUnreadable(narrow)
      expect([yield* cellsInBackoff, yield* wide.count([any, any])]).toEqual([0, 0])
    }))

  test("promoting a tuple with forged index entries writes nothing outside the space", () =>
    Effect.gen(function* () {
      const secret = encode(["secret", true, 1])
      yield* addAndFail(space, 1)
      yield* Operation.make(Store, "forge", (tx) => {
        const [cell] = tx.range(keys.firstDelayed)
        tx.set(cell!.key, jsonValue({ index: [secret], masks: [], registry: "" }))
      })
      yield* Effect.timeoutOption(space.read([any, any]), "5 seconds")
      expect([yield* cellsInBackoff, yield* cellsUnder(encode(["secret"]))]).toEqual([0, []])
    }))
})
