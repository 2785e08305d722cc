/**
 * Group commit in a server on a slow disk. Node accepts only one connection in each iteration of its event loop. So the
 * store delays a batch for a few iterations, and requests on new connections can share its sync.
 */
import { once } from "node:events"
import { type AddressInfo, connect, createServer } from "node:net"
import * as path from "node:path"
import { setImmediate } from "node:timers/promises"
import { assert, it } from "@effect/vitest"
import { Clock, Effect, Layer, Schema } from "effect"
import { DMap, Lock, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { withLongLease } from "@weft/domain/test/timeouts"
import * as FileBackend from "../../src/FileBackend.ts"
import { needsNoSync } from "../../src/internal/file/unsyncedCommits.ts"
import { memoryDirectory } from "./support.ts"

const notes = DMap.make("notes", { key: Schema.Int, value: Schema.String })

/** A store on a file. By its clock, each sync takes 5 ms, and all else takes no time. Reports would add batches. */
const onSlowDisk = Effect.fnUntraced(function* (firstCommits = 20) {
  const file = yield* FileBackend.make({ path: path.join(yield* memoryDirectory, "desk.weft") })
  const disk = { millis: 0, syncs: 0 }
  const clock: Clock.Clock = Object.assign(Object.create(yield* Clock.Clock), {
    monotonicTimeNanosUnsafe: () => BigInt(disk.millis * 1e6)
  })
  const commit: typeof file.commit = (requests) =>
    Effect.tap(file.commit(requests), () =>
      Effect.sync(() => {
        if (requests.every(needsNoSync)) return
        disk.millis += 5
        disk.syncs++
      })
    )
  const layer = Store.layer(Layer.succeed(Backend, { ...file, commit }), { reportInterval: 0 })
  const run = Effect.runPromiseWith(yield* Effect.provideService(Layer.build(layer), Clock.Clock, clock))
  for (let n = 0; n < firstCommits; n++) yield* Effect.promise(() => run(notes.set(n, "alone")))
  return { disk, run }
})

it.live("32 callers with a connection for each request share syncs", () =>
  Effect.gen(function* () {
    const { disk, run } = yield* onSlowDisk()
    let next = 0
    const server = createServer(async (socket) => {
      await run(++next % 3 === 0 ? notes.set(next, "note") : Effect.asVoid(notes.has(next)))
      socket.end()
    })
    yield* Effect.addFinalizer(() => Effect.sync(() => server.close()))
    yield* Effect.promise(() => once(server.listen(0, "127.0.0.1"), "listening"))
    const caller = Effect.promise(async () => {
      for (let i = 0; i < 9; i++)
        await once(connect((server.address() as AddressInfo).port, "127.0.0.1").resume(), "end")
    })
    const before = disk.syncs
    yield* Effect.replicateEffect(caller, 32, { concurrency: "unbounded" })
    assert.isAtLeast(next / 3 / (disk.syncs - before), 3)
  })
)

it.live("if the iterations of the event loop are long, a commit waits for few of them", () =>
  Effect.gen(function* () {
    const { disk, run } = yield* onSlowDisk()
    let iterations = 0
    const work = Effect.forever(
      Effect.sync(() => {
        disk.millis += 6
        iterations++
      })
    )
    yield* Effect.raceFirst(
      Effect.promise(() => run(notes.set(0, "busy"))),
      work
    )
    assert.isBelow(iterations, 12)
  })
)

/** Sends 48 requests, one in each iteration, as on new connections. Only 1 in `ratio` writes. Returns their syncs. */
const syncsOfBurst = ({ disk, run }: Effect.Success<ReturnType<typeof onSlowDisk>>, ratio = 1) =>
  Effect.promise(async () => {
    const before = disk.syncs
    const requests: Array<Promise<unknown>> = []
    for (let n = 0; n < 48; n++) {
      requests.push(run(n % ratio === 0 ? notes.set(n, "burst") : Effect.asVoid(notes.has(100 + n))))
      await setImmediate()
    }
    await Promise.all(requests)
    return disk.syncs - before
  })

it.live.each([1, 4, 16])(
  "a burst takes one sync after any number of lone commits, if 1 request in %i writes",
  (ratio) =>
    Effect.gen(function* () {
      const store = yield* onSlowDisk()
      for (const loneCommits of [0, 1, 5, 10, 20]) {
        for (let n = 0; n < loneCommits; n++) yield* Effect.promise(() => store.run(notes.set(n, "alone")))
        assert.strictEqual(yield* syncsOfBurst(store, ratio), 1, `after ${loneCommits} lone commits`)
      }
    })
)

it.live("a burst takes one sync after many commits that needed none", () =>
  Effect.gen(function* () {
    const store = yield* onSlowDisk()
    const paths = Array.from({ length: 40 }, (_, n) => `/${n}`)
    // Nested locks are released one after the other.
    const nested = paths.reduce<Effect.Effect<void, unknown, Store>>(
      (inner, each) => Lock.write(each).withLock(inner),
      Effect.void
    )
    yield* Effect.promise(() => store.run(withLongLease(nested)))
    assert.strictEqual(yield* syncsOfBurst(store), 1)
  })
)

it.live("a burst takes one sync after the first commit of a process", () =>
  Effect.gen(function* () {
    assert.strictEqual(yield* syncsOfBurst(yield* onSlowDisk(1)), 1)
  })
)
