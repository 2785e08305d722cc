/**
 * A process whose handler never yields loses its job, although its connections stay open. The opposite case, that a
 * process which makes progress keeps its jobs, depends on timing. So `packages/domain/test/data/sessions` tests it in
 * simulation.
 */
import { fork } from "node:child_process"
import { once } from "node:events"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import * as Sessions from "@weft/domain/internal/Sessions"
import * as StoreServer from "@weft/server/StoreServer"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { collections, leaseMillis } from "./busyWorker.ts"

const { pdfs } = collections

const scenario = (address: string, workerAddress = address) =>
  Effect.gen(function* () {
    // A process with a session watches the others.
    yield* Sessions.current(Store)
    const worker = fork(path.join(import.meta.dirname, "busyWorker.ts"), [workerAddress])
    yield* Effect.addFinalizer(() => Effect.sync(() => worker.kill("SIGKILL")))
    const started = once(worker, "message")
    yield* pdfs.add(1, { id: "stuck" })
    yield* Effect.promise(() => started)
    assert.isAbove(yield* pdfs.process((_, { attempts }) => Effect.succeed(attempts)), 1)
    const [failure] = yield* pdfs.failures("stuck")
    assert.isTrue(failure!.isCrash)
  }).pipe(
    Effect.scoped,
    Effect.provide(Store.layer(Backends.layer(address))),
    Effect.provideService(Sessions.Lease, leaseMillis)
  )

const title = "a stuck process loses its job to another one"
const fileAddress = Effect.map(memoryDirectory, (folder) => `file:${path.join(folder, "jobs.weft")}`)

it.live(`on a file: ${title}`, () => Effect.scoped(Effect.flatMap(fileAddress, (address) => scenario(address))))

it.live(`in a client of a server: ${title}`, () =>
  Effect.gen(function* () {
    const file = yield* fileAddress
    const served = Layer.provide(StoreServer.layerWith(collections, { port: 0 }), Store.layer(Backends.layer(file)))
    const { address } = Context.get(yield* Layer.build(served), SocketServer)
    yield* scenario(file, `weft://127.0.0.1:${"port" in address ? address.port : 0}`)
  }).pipe(Effect.scoped)
)

onRedis("on Redis", ({ address }) => it.live(title, () => scenario(address())))

onPostgres("on PostgreSQL", ({ address }) => it.live(title, () => scenario(address())))
