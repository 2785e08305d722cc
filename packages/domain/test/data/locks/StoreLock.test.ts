/** Runs the lock suite on the store in memory, with and without its synchronous methods. */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer, Option } from "effect"
import { Backend, type SyncLane } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { Range } from "../../../src/core/commits/Commit.ts"
import * as StoreLock from "../../../src/data/locks/StoreLock.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { OnWait } from "../../../src/stm/waiting/OnWait.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { provideStore } from "../../support/internal/provideStore.ts"
import { StoreCalls } from "../../support/internal/StoreCalls.ts"
import * as LockSuite from "../../support/LockSuite.ts"
import { until } from "../../support/until.ts"

const calls = new StoreCalls()
let trees = 0
const asynchronous = Layer.sync(Backend, () => {
  const { sync: _, ...rest } = MemoryBackend.make()
  return Backend.of(rest)
})

for (const [name, backend, settle] of [
  ["the store in memory", MemoryBackend.layer(), undefined],
  ["an asynchronous store", calls.counted(asynchronous), calls.settle]
] as const) {
  LockSuite.suite(`locks in ${name}`, {
    settle,
    tree: (options) => provideStore(StoreLock.make(`tree ${++trees}`, options), Store.layer(backend))
  })

  it.live(`a free lock costs one commit, its release another, and no separate read, in ${name}`, () =>
    Effect.gen(function* () {
      const { stats } = (yield* Store).engine
      const tree = StoreLock.make(`tree ${++trees}`)
      yield* tree.write("/a/b").withLock(Effect.void)
      const before = { ...stats }
      for (let i = 0; i < 10; i++) yield* tree.write("/a/b").withLock(Effect.void)
      assert.strictEqual(stats.commits - before.commits, 20)
      assert.strictEqual(stats.readOnly - before.readOnly, 0)
      // A heartbeat would count, too.
    }).pipe(Effect.provide(Store.layer(backend)), Effect.provideService(Sessions.Lease, "1 hour"))
  )

  it.live(`64 waiting writers in ${name}: a release wakes at most two`, () =>
    Effect.gen(function* () {
      const tree = StoreLock.make(`tree ${++trees}`)
      const requests = Effect.map(tree.status, (all) => all.filter(({ path }) => path.length === 1).length)
      const woken = yield* LockSuite.wakeUpsPerRelease(tree.write("/a"), { writers: 64, requests })
      assert.strictEqual(woken.length, 64)
      assert.isAtMost(Math.max(...woken), 2)
    }).pipe(Effect.provide(Store.layer(backend)))
  )
}

it.live("a request made while holding another lock does not reread the wait queue for each waiter", () => {
  const memory = MemoryBackend.make()
  const { sync } = memory
  let entriesRead = 0
  const range = (wanted: Range) => {
    const found = sync!.range(wanted)
    entriesRead += found.length
    return found
  }
  const counting = { ...memory, sync: Object.assign(copyOfSyncLane(sync!), { range }) }
  let waits = 0
  return Effect.gen(function* () {
    const tree = StoreLock.make("queue")
    for (let i = 0; i <= 100; i++) yield* Effect.forkChild(tree.write("/a").withLock(Effect.never))
    yield* until(() => waits >= 100)
    entriesRead = 0
    yield* Effect.forkChild(tree.write("/b").withLock(tree.write("/a").withLock(Effect.void)))
    yield* until(() => waits >= 101)
    assert.isBelow(entriesRead, 2000)
  }).pipe(
    Effect.provideService(OnWait, () => void waits++),
    Effect.provide(Store.layer(Layer.succeed(Backend, counting)))
  )
})

it.live("a lock keeps its mode after a failed downgrade, even if a later upgrade is interrupted", () => {
  const faults = FaultyBackend.make({ seed: 1, rates: { refuse: 1 } })
  faults.heal()
  return Effect.gen(function* () {
    const tree = StoreLock.make("whole")
    const held = yield* tree.write("/a").scoped
    faults.resume()
    assert.match((yield* Effect.flip(held.downgrade({ read: ["/a"] }))).message, /Unavailable/)
    faults.heal()
    const isReading = yield* Deferred.make<void>()
    yield* Effect.forkChild(
      tree.read("/b").withLock(Effect.andThen(Deferred.succeed(isReading, undefined), Effect.never))
    )
    yield* Deferred.await(isReading)
    const upgrade = yield* Effect.forkChild(held.upgrade({ write: ["/b"] }))
    while (!(yield* tree.status).some(({ state }) => state === "waits")) yield* Effect.sleep(1)
    yield* Fiber.interrupt(upgrade)
    assert.deepStrictEqual(yield* tree.read("/a").withLockIfFree(Effect.void), Option.none())
  }).pipe(Effect.scoped, Effect.provide(Store.layer(faults.layer(MemoryBackend.layer()))))
})

it.live("status shows the name of the program that holds a lock", () => {
  const tree = StoreLock.make("named")
  return Effect.gen(function* () {
    const [held] = yield* tree.write("/a").withLock(tree.status)
    assert.match(held!.owner, /^billing on host 3 fiber \d+$/)
  }).pipe(Effect.provideService(Sessions.Owner, "billing on host 3"), Effect.provide(Store.layerMemory))
})

/** The synchronous methods as an object of its own, so that a test can replace one. */
const copyOfSyncLane = (sync: SyncLane): SyncLane => ({
  get version() {
    return sync.version
  },
  cell: (key) => sync.cell(key),
  range: (range) => sync.range(range),
  remembers: (since) => sync.remembers(since),
  record: (version) => sync.record(version),
  commit: (requests) => sync.commit(requests),
  commitOne: (request) => sync.commitOne(request),
  watch: (listener) => sync.watch(listener)
})

it.effect("the longest paths within maxPathBytes fit in a key", () =>
  Effect.forEach(["a".repeat(3990), "é".repeat(997)], (path) =>
    StoreLock.make("t".repeat(64)).write(path).withLock(Effect.void)
  ).pipe(Effect.provide(Store.layerMemory))
)
