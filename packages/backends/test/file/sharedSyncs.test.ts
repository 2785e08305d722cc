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
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as FileBackend from "../../src/FileBackend.ts"
import { memoryDirectory } from "./support.ts"

const notes = DMap.make("notes", { key: Schema.Int, value: Schema.String })

/** A store on a file. By its clock, each batch takes 5 ms, and all else takes no time. Reports would add batches. */
const onSlowDisk = Effect.fnUntraced(function* () {
  const file = yield* FileBackend.make({ path: path.join(yield* memoryDirectory, "desk.weft") })
  const disk = { millis: 0, syncs: 0 }
  const clock: Clock.Clock = Object.assign(Object.create(yield* Clock.Clock), {
    monotonicTimeNanosUnsafe: () => BigInt(disk.millis * 1e6)
  })
  const commit: typeof file.commit = (requests) =>
    Effect.tap(file.commit(requests), () =>
      Effect.sync(() => {
        disk.millis += 5
        disk.syncs++
      })
    )
  const layer = Store.layer(Layer.succeed(Backend, { ...file, commit }), { reportInterval: 0 })
  const run = Effect.runPromiseWith(yield* Effect.provideService(Layer.build(layer), Clock.Clock, clock))
  for (let n = 0; n < 20; n++) yield* Effect.promise(() => run(notes.set(n, "alone")))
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

it.live.each([1, 4, 16])(
  "a burst takes one sync after any number of lone commits, if 1 request in %i writes",
  (ratio) =>
    Effect.gen(function* () {
      const { disk, run } = yield* onSlowDisk()
      // One request arrives in each iteration, as on new connections.
      const burst = Effect.promise(async () => {
        const requests: Array<Promise<unknown>> = []
        for (let n = 0; n < 48; n++) {
          requests.push(run(n % ratio === 0 ? notes.set(n, "burst") : Effect.asVoid(notes.has(100 + n))))
          await setImmediate()
        }
        await Promise.all(requests)
      })
      for (const loneCommits of [0, 1, 5, 10, 20]) {
        for (let n = 0; n < loneCommits; n++) yield* Effect.promise(() => run(notes.set(n, "alone")))
        const before = disk.syncs
        yield* burst
        assert.strictEqual(disk.syncs - before, 1, `after ${loneCommits} lone commits`)
      }
    })
)
