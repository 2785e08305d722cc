/**
 * Uses the parts of Weft that a bundle or another runtime could break. Each argument is the name of a part, or the
 * address of a store. Prints a line for each: `ok`, or what went wrong. It is its own worker, too.
 */
import { strict as assert } from "node:assert"
import { pathToFileURL } from "node:url"
import { Cause, Context, Effect, Layer, References, Schema, Stream } from "effect"
import { HttpServer } from "effect/http/HttpServer"
import { SocketServer } from "effect/socket/SocketServer"
import { DCounter, DMap, DQueue, Store, Tx } from "@weft/domain"
import * as Backends from "@weft/backends/Backends"
import * as FileBackend from "@weft/backends/FileBackend"
import * as FileMaintenance from "@weft/backends/internal/FileMaintenance"
import * as Monitoring from "@weft/server/Monitoring"
import * as Dashboard from "@weft/server/Dashboard"
import * as StoreServer from "@weft/server/StoreServer"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Worker from "@weft/tuplespace/Worker"
import * as WorkerHost from "@weft/tuplespace/WorkerHost"
import * as WorkerRuntimes from "@weft/tuplespace/WorkerRuntimes"
import * as Workers from "@weft/tuplespace/Workers"

class User extends Schema.Class<User>("User")({ name: Schema.String, since: Schema.Date }) {}
const users = DMap.make("users", { key: Schema.String, value: User })
const inbox = DQueue.make("inbox", { value: Schema.String })
const visits = DCounter.make("visits")

/** Commits, wakes a waiting fiber, reads, and has conflicts. */
const work = Effect.gen(function* () {
  const ada = new User({ name: "Ada", since: new Date(0) })
  const signUp = Tx.transact(Effect.andThen(users.set("ada", ada), inbox.offer("hello")))
  assert.equal((yield* Effect.all([inbox.take, signUp], { concurrency: 2 }))[0], "hello")
  assert.deepEqual(yield* users.values(), [ada])
  const before = yield* visits.get
  yield* Effect.replicateEffect(visits.addAndGet(1), 10, { concurrency: 10 })
  assert.equal(yield* Stream.runHead(Tx.live(visits.get)).pipe(Effect.flatMap(Effect.fromOption)), before + 10)
})

const workOn = (address: string) => Effect.provide(work, Store.layer(Backends.layer(address)))
const portOf = ({ address }: { readonly address: object }) => ("port" in address ? address.port : 0)

const Square = Schema.Tuple([Schema.Literal("square"), Schema.Int])
const space = StoreTupleSpace.make("squares", { tuple: Schema.Union([Square, Worker.failures([])]) })
const shared = Store.layer(FileBackend.layer({ path: "squares.weft" }))
const squarer = Worker.make("squarer", { input: Schema.Int, run: (n) => Effect.orDie(space.out(["square", n * n])) })

const workersIn = (runtimeOf: typeof WorkerRuntimes.threads) =>
  Effect.gen(function* () {
    const runtime = runtimeOf(pathToFileURL(process.argv[1]!), { argv: ["worker"] })
    const workers = yield* Workers.makeIn(runtime, space, { workers: [squarer], failed: Worker.toTuple })
    yield* workers.start(squarer, 12)
    const result = yield* Effect.race(space.take(["square", any]), space.take(["failed", any, any, any]))
    assert.deepEqual(result, ["square", 144])
  }).pipe(Effect.scoped, Effect.provide(shared))

/** Fails unless the work starts a thread. Only Node reports that. */
const inThread = <E>(self: Effect.Effect<unknown, E>) =>
  Effect.suspend(() => {
    let hasStarted = "bun" in process.versions || "deno" in process.versions
    process.once("worker", () => (hasStarted = true))
    return Effect.map(self, () => assert.ok(hasStarted, "it ran without a thread"))
  })

const parts: Readonly<Record<string, Effect.Effect<unknown, unknown>>> = {
  file: Effect.andThen(workOn("file:a.weft"), workOn("file:a.weft")),
  integrity: Effect.andThen(workOn("file:b.weft"), inThread(FileMaintenance.integrity({ path: "b.weft" }))),
  raft: inThread(Effect.replicateEffect(workOn("raft://a=127.0.0.1:0?id=a&path=a.raft"), 2)),
  served: Effect.gen(function* () {
    const server = Context.get(yield* Layer.build(StoreServer.layer({ port: 0 })), SocketServer)
    yield* workOn(`weft://127.0.0.1:${portOf(server)}`)
  }).pipe(Effect.scoped, Effect.provide(Backends.layer("memory"))),
  dashboard: Effect.gen(function* () {
    const server = Context.get(
      yield* Layer.build(Monitoring.layer({ port: 0 }, Dashboard.routes({ allowAnyone: true }))),
      HttpServer
    )
    const text = (path: string) =>
      Effect.promise(async () => (await fetch(`http://127.0.0.1:${portOf(server)}${path}`)).text())
    assert.match(yield* text("/"), /<style>/)
    const script = yield* text("/dashboard.js")
    assert.ok(script.length > 10_000, `the script is: ${script}`)
  }).pipe(Effect.scoped, Effect.provide(Backends.layer("memory"))),
  "worker-threads": workersIn(WorkerRuntimes.threads),
  "worker-processes": workersIn(WorkerRuntimes.processes)
}

const main = Effect.forEach(process.argv.slice(2), (name) =>
  Effect.matchCause(Effect.timeout(parts[name] ?? workOn(name), "2 minutes"), {
    onSuccess: () => console.log("ok"),
    onFailure: (cause) => console.log(String(Cause.squash(cause)).replaceAll("\n", " "))
  })
)

if (process.argv[2] === "worker") void WorkerHost.serve([squarer], shared)
else void Effect.runPromise(Effect.provideService(main, References.MinimumLogLevel, "Error"))
