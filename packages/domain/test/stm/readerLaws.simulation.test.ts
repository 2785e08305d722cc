/**
 * `ReaderSuite` checks that a long read-only transaction sees one consistent state. Here it runs in simulated time on
 * distant stores, and through a move, a restore, a gap in the change stream, and `maxSnapshotBytes`. `throughFault` and
 * `throughLoss` return the kinds of readers that have failed.
 */
import { Effect, Latch, Layer, type Scope, Stream } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Backup, Move } from "../../src/index.ts"
import * as FarStore from "../support/FarStore.ts"
import { withStoreClock } from "../../testing/internal/withStoreClock.ts"
import * as Prng from "../../testing/Prng.ts"
import { plainMap } from "../support/readers/keyedSubjects.ts"
import { subjects } from "../support/readers/subjects.ts"
import { isLost, throughFault, throughLoss } from "../support/readers/reports.ts"
import { playRounds } from "../support/readers/rounds.ts"
import { type Options, World } from "../support/readers/World.ts"
import * as ReaderSuite from "../support/ReaderSuite.ts"
import { Link, makeLocation, World as Locations, type Service, simulate } from "../admin/move/World.ts"

const run = async (test: Effect.Effect<unknown, unknown, Scope.Scope>) => void (await simulate(test, Prng.chooseSeed()))

/** Each message takes up to 3 ms, so streams of changes are sometimes ahead of replies, and sometimes behind them. */
const distant = (server: Service, gate = Latch.makeUnsafe(true)) => {
  const random = Prng.make(Prng.chooseSeed())
  const delay = Effect.suspend(() => Effect.sleep(random.between(1, 3)))
  const changes: Service["changes"] = (request) =>
    Stream.mapArrayEffect(server.changes(request), (all) => Effect.as(Effect.andThen(delay, gate.await), all))
  return Layer.effect(Backend, withStoreClock(FarStore.uncached({ ...server, changes }, { there: delay, back: delay })))
}

ReaderSuite.suite("on a distant store", {
  store: (limits) => Effect.sync(() => distant(MemoryBackend.make({ limits }))),
  rounds: 8,
  run
})

ReaderSuite.suite("with a read cache", {
  store: (limits) => Effect.sync(() => new Link().layer(makeLocation({ limits }))),
  rounds: 8,
  run
})

const test = (name: string, body: () => Generator<Effect.Effect<unknown, unknown, Scope.Scope>, void, never>) =>
  it(name, () => run(Effect.gen(body)))

const worldOf = (backend: Options["backend"], storeOptions = {}) => World.make({ backend, storeOptions }, subjects)

test("readers stay consistent through a move, and after it", function* () {
  const stores = new Locations()
  const layerOf = (name: string) => new Link().layer(stores.locations[name]!)
  const moveTwice = Effect.gen(function* () {
    const world = yield* worldOf(layerOf("a"))
    for (const fault of [stores.move("a", "b"), stores.move("b", "c")]) {
      expect(yield* throughFault(world, { fault })).toEqual(["readOnly"])
      yield* playRounds(world, subjects, 4)
    }
  })
  yield* Effect.provideService(moveTwice, Move.Locations, layerOf)
})

// Runs in real time: a restore waits for real promises, during which simulated time would race ahead.
it.for([
  ["in memory", MemoryBackend.make],
  ["with a read cache", makeLocation]
] as const)("readers stay consistent through a restore, %s", ([, make]) =>
  Effect.gen(function* () {
    const world = yield* worldOf(Layer.succeed(Backend, make()))
    const chunks = yield* world.inOther(Stream.runCollect(Backup.stream()))
    const restore = world.inOther(Backup.restore(Stream.fromIterable(chunks), { replace: true }))
    expect(yield* throughLoss(world, Effect.void, restore)).toEqual(["readOnly"])
  }).pipe(Effect.scoped, Effect.runPromise)
)

test("readers whose stream falls behind the log fail with SnapshotLost, or stay consistent", function* () {
  const gate = Latch.makeUnsafe(true)
  const world = yield* worldOf(distant(MemoryBackend.make({ limits: { recentCommits: 40 } }), gate))
  const fault = Effect.all([gate.close, world.writeMany(120, subjects), gate.open])
  expect(yield* throughFault(world, { fault, mayFail: isLost })).toContain("readOnly")
  yield* playRounds(world, subjects, 4)
})

test("readers beyond maxSnapshotBytes fail with LimitExceeded, or stay consistent", function* () {
  // All 60 cells of the plain map take about 26,000 bytes. So a reader of only that map must not fail.
  const world = yield* worldOf(distant(MemoryBackend.make()), { maxSnapshotBytes: 40_000 })
  const failed = yield* throughFault(world, {
    fault: world.writeMany(120, subjects),
    mayFail: ({ reason }) => reason._tag === "LimitExceeded" && reason.limit === "maxSnapshotBytes"
  })
  expect(failed).toContain("readOnly")
  expect(yield* throughFault(world, { before: [], after: [plainMap], fault: Effect.void })).toEqual([])
})
