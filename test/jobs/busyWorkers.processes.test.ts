/**
 * A process that computes keeps its jobs, and one that is stuck loses them. `WEFT_SCALE=full` has default settings: 200
 * jobs of 1 s of CPU, 5 jobs of 30 s in threads, and an endless loop. The short form has a lease of 3 s, and blocks
 * without using the CPU. It runs the threads and the endless loop only on a file.
 */
import { fork } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Schedule } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { Backends } from "@weft/backends"
import { type DJobs, Store } from "@weft/domain"
import * as Sessions from "@weft/domain/internal/Sessions"
import * as StoreServer from "@weft/server/StoreServer"
import { isFullScale } from "@weft/domain/testing/scale"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { collections } from "./busyWorker.ts"

const { orders, pdfs } = collections
const leaseMillis = isFullScale ? undefined : 3_000
const [shortJobs, shortMillis, longJobs, longMillis] = isFullScale ? [200, 1_000, 5, 30_000] : [16, 300, 1, 4_500]

/** The time that the guide states for the default lease, in milliseconds. */
const maxStuckMillis = 15_000

const poll = <A, E, R>(self: Effect.Effect<A, E, R>, until: (value: A) => boolean) =>
  Effect.repeat(self, { schedule: Schedule.spaced(100), until })

const scenario = (address: string, isWhole: boolean, workerAddress = address) =>
  Effect.gen(function* () {
    // A process with a session watches the others.
    yield* Sessions.current(Store)
    const lease = leaseMillis === undefined ? [] : [String(leaseMillis)]
    const worker = fork(path.join(import.meta.dirname, "busyWorker.ts"), [workerAddress, ...lease], {
      stdio: ["ignore", "pipe", "inherit", "ipc"]
    })
    yield* Effect.addFinalizer(() => Effect.sync(() => worker.kill("SIGKILL")))
    let output = ""
    worker.stdout!.on("data", (text) => (output += text))
    const startsOf = (name: string) => output.split("\n").filter((line) => line.startsWith(`started ${name}`)).length
    const runOnce = Effect.fnUntraced(function* <A>(jobs: DJobs.DJobs<A, any>, count: number, value: A) {
      yield* jobs.addMany(Array.from({ length: count }, (_, i) => ({ value, id: `${jobs.name} ${i}` })))
      const starts = () => startsOf(jobs.name)
      yield* poll(jobs.counts, ({ completed }) => (completed === count && starts() === count) || starts() > count)
      const attempts = (yield* jobs.list("completed", { limit: count })).map((job) => job.attempts)
      assert.deepStrictEqual([starts(), attempts], [count, Array(count).fill(1)], output)
    })
    yield* runOnce(pdfs, shortJobs, { waitMillis: isFullScale ? 0 : 20, millis: shortMillis, usesCpu: isFullScale })
    if (!isWhole) return
    yield* runOnce(orders, longJobs, { _tag: "Compute", millis: longMillis, usesCpu: isFullScale })
    yield* pdfs.add({ waitMillis: 0, millis: 1e9, usesCpu: isFullScale }, { id: "stuck" })
    yield* poll(Effect.void, () => startsOf("stuck") > 0)
    const began = performance.now()
    const [failure] = yield* poll(pdfs.failures("stuck"), ({ length }) => length > 0)
    assert.isTrue(failure!.isCrash)
    if (isFullScale) assert.isBelow(performance.now() - began, maxStuckMillis)
  }).pipe(
    Effect.scoped,
    Effect.provide(Store.layer(Backends.layer(address))),
    Effect.provideService(Sessions.Lease, leaseMillis)
  )

const title = `${shortJobs} jobs that each compute for ${shortMillis} ms run once`
const timeout = isFullScale ? 900_000 : 300_000
const fileAddress = Effect.map(memoryDirectory, (folder) => `file:${path.join(folder, "jobs.weft")}`)

it.live(
  `on a file: ${title}, as do long ones in threads, and an endless loop loses its job`,
  () => Effect.scoped(Effect.flatMap(fileAddress, (address) => scenario(address, true))),
  timeout
)

it.live(
  `in a client of a server: ${title}`,
  () =>
    Effect.gen(function* () {
      const file = yield* fileAddress
      const served = Layer.provide(StoreServer.layerWith(collections, { port: 0 }), Backends.layer(file))
      const { address } = Context.get(yield* Layer.build(served), SocketServer)
      yield* scenario(file, isFullScale, `weft://127.0.0.1:${"port" in address ? address.port : 0}`)
    }).pipe(Effect.scoped),
  timeout
)

onRedis("on Redis", ({ address }) => it.live(title, () => scenario(address(), isFullScale), timeout))

onPostgres("on PostgreSQL", ({ address }) => it.live(title, () => scenario(address(), isFullScale), timeout))
