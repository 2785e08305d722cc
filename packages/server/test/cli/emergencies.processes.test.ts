/**
 * Operating Weft: how commands, servers and clients handle damaged files and unreachable servers or stores. Also covers
 * routine tasks: shutdown, compaction, listing locks, granting permissions and client certificates.
 */
import { spawn } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as CliError from "effect/cli/CliError"
import { afterAll, expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import * as FileBackend from "@weft/backends/FileBackend"
import { makeCluster } from "@weft/backends/test/raftCluster"
import { Backend } from "@weft/domain/Backend"
import * as Coordination from "@weft/domain/Coordination"
import { storeError } from "@weft/domain/internal/errors"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreError from "@weft/domain/StoreError"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import { resolveStoreVariable, localServerUrl, showStoreError } from "../../src/cli/common.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { ada, authority, server } from "../support/certificates.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-emergencies-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

const users = DMap.make("users", { key: Schema.String, value: Schema.Int })
const visits = DMap.make("visits", { key: Schema.String, value: Schema.Int })

/** Creates a file store with two maps. Returns its path, and a function that runs CLI commands against it. */
const makeSeededStore = async (name: string) => {
  const file = path.join(directory, name)
  const write = Effect.all([users.set("ada", 1), users.set("eve", 2), visits.set("bob", 3)])
  await Effect.runPromise(Effect.provide(write, Store.layer(FileBackend.layer({ path: file }))))
  return { file, weft: runWeft({ WEFT_STORE: `file:${file}` }) }
}

it("a server exits with 1 when the file of its store is removed, so that its clients fail over", async () => {
  const { file } = await makeSeededStore("served.weft")
  const tokens = path.join(directory, "users")
  fs.writeFileSync(tokens, "ada:secret")
  const weft = runWeft({ WEFT_STORE: `file:${file}` }, () => fs.rmSync(file))
  const { errors, exitCode, printed } = await weft("serve", "--port", "0", "--http-port", "0", "--users", tokens)
  expect(errors).toContain("its file was removed or replaced")
  expect(exitCode).toBe(1)
  // Users get a dashboard, also without an administrator's token.
  expect(printed).toContain("the dashboard on http://127.0.0.1:")
})

it("a server exits with 0 on SIGTERM, so that systemd reports no failure", async () => {
  const program = path.join(import.meta.dirname, "../../src/weft.ts")
  const server = spawn(process.execPath, ["--no-warnings", program, "serve", "memory", "--port", "0"])
  server.stdout.once("data", () => server.kill("SIGTERM"))
  expect(await new Promise((resolve) => server.once("exit", resolve))).toBe(0)
})

it("an import refuses a truncated export, before it replaces anything", async () => {
  const { weft } = await makeSeededStore("replaced.weft")
  const whole = (await weft("export")).printed
  const file = path.join(directory, "export.ndjson")
  fs.writeFileSync(file, whole.slice(0, whole.indexOf("eve")))
  expect(await weft("import", file, "--replace")).toMatchObject({
    exitCode: 1,
    errors: expect.stringContaining("Nothing was changed")
  })
  expect((await weft("export")).printed).toBe(whole)
  fs.writeFileSync(file, `${whole}\n\n`)
  expect((await weft("import", file)).errors).toContain("Set --replace")
  expect((await weft("import", file, "--replace")).exitCode).toBe(0)
})

it("one collection can be restored from a backup", async () => {
  const { weft } = await makeSeededStore("now.weft")
  const [backup, text] = [path.join(directory, "now.bak"), path.join(directory, "users.ndjson")]
  const old = ["--store", `file:${path.join(directory, "old.weft")}`]
  await weft("backup", backup)
  await weft("delete", "users", "ada")
  await weft("set", "visits", "bob", "4")
  await weft("restore", backup, ...old)
  fs.writeFileSync(text, (await weft("export", "users", ...old)).printed)
  expect((await weft("import", text, "--replace")).exitCode).toBe(0)
  expect((await weft("check")).exitCode).toBe(0)
  expect([await weft("get", "users", "ada"), await weft("get", "visits", "bob")]).toMatchObject([
    { printed: "1" },
    { printed: "4" }
  ])
})

it("weft compact shrinks the file of a store after a large deletion", async () => {
  const { file, weft } = await makeSeededStore("compact.weft")
  const texts = DMap.make("texts", { key: Schema.Int, value: Schema.String })
  const layer = () => Store.layer(FileBackend.layer({ path: file }))
  const fill = texts.setMany(Array.from({ length: 500 }, (_, i) => [i, "x".repeat(4_000)] as const))
  await Effect.runPromise(Effect.provide(fill, layer()))
  await Effect.runPromise(Effect.provide(texts.clear, layer()))
  const before = fs.statSync(file).size
  const { printed } = await weft("compact", "--json")
  const { size } = fs.statSync(file)
  expect(JSON.parse(printed)).toEqual({ file, bytes: size, freedBytes: before - size })
  expect(before - size).toBeGreaterThan(500 * 4_000)
  expect((await weft("check")).exitCode).toBe(0)
  expect((await weft("compact", "--store", "memory")).errors).toContain("only for file stores")
})

it("export, backup and check of a corrupted store fail, and name the corrupted key", async () => {
  const { file, weft } = await makeSeededStore("corrupted.weft")
  // A large value has a block of its own.
  const texts = DMap.make("texts", { key: Schema.String, value: Schema.String })
  const write = texts.set("bob", "x".repeat(5000))
  await Effect.runPromise(Effect.provide(write, Store.layer(FileBackend.layer({ path: file }))))
  const database = new DatabaseSync(file)
  const corrupted = database.prepare("UPDATE blocks SET sum = 0 WHERE length(body) > 5000").run()
  database.close()
  expect(corrupted.changes).toBe(1)
  const exported = await weft("export")
  expect(exported).toMatchObject({ exitCode: 1, errors: expect.stringContaining("The export is not complete") })
  expect(exported.errors).toContain("bob")
  const backup = path.join(directory, "corrupted.bak")
  const { errors, exitCode } = await weft("backup", backup)
  expect(exitCode).toBe(1)
  expect(errors).toContain(`bob") in ${file} is corrupted`)
  expect(errors).toContain("Keep the earlier backups")
  expect(fs.existsSync(backup)).toBe(false)
  expect((await weft("export", "users")).exitCode).toBe(0)
  expect(await weft("check")).toMatchObject({ exitCode: 1, errors: expect.stringContaining(`bob")`) })
})

it("lock list shows the locks of all namespaces (lock trees), and the host name of a holder", () =>
  run(
    Effect.gen(function* () {
      const served = Layer.succeed(Backend, MemoryBackend.make())
      const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve({}, served)}` })
      const bank = Coordination.semaphore("bank", { permits: 3 })
      const locked = Lock.make("mine")
        .write("/reports")
        .withLock(bank.take(2).withLock(Effect.promise(() => weft("lock", "list", "--json"))))
      const { printed } = yield* Effect.provide(locked, Store.layer(served))
      expect(printed).toContain('{"tree":"mine","path":"/reports","state":"holds"')
      expect(printed).toContain('{"tree":"semaphore","path":"/bank","state":"holds","mode":"2 × permit"')
      const end = path.join(directory, "end")
      const waiting = `until [ -e ${end} ]; do sleep 0.01; done`
      const running = yield* Effect.forkChild(
        Effect.promise(() => weft("lock", "run", "/a", "--", "sh", "-c", waiting))
      )
      const list = Effect.promise(() => weft("lock", "list"))
      const held = yield* Effect.repeat(list, { until: (result) => result.printed !== "" })
      expect(held.printed).toContain(`sh (${process.pid} on ${os.hostname()})`)
      fs.writeFileSync(end, "")
      expect(yield* Fiber.join(running)).toMatchObject({ exitCode: 0 })
    })
  ))

it("resolveStoreVariable turns a raft: URL into the servers' URL, so that commands start no second node", () => {
  expect(resolveStoreVariable("raft://:p=x:1@a=10.0.0.1:7000,b=[::1]:7000?id=a&path=a.raft")).toBe(
    "weft://10.0.0.1,[::1]"
  )
  expect(resolveStoreVariable("raft://:secret@?id=d&join=node:7000,other")).toBe("weft://node,other,127.0.0.1")
  expect(resolveStoreVariable("raft:?id=a&path=a.raft")).toBe(localServerUrl)
  expect(resolveStoreVariable("file:a=b:1")).toBe("file:a=b:1")
})

it("status asks the next server of its URL if the first is unreachable", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({})
      // Nothing listens on port 1.
      const url = `weft://127.0.0.1:1,127.0.0.1:1,127.0.0.1:${port}`
      const status = yield* Effect.promise(() => runWeft({ WEFT_STORE: url })("status", "--json"))
      expect(status).toMatchObject({ errors: "", exitCode: 0 })
      expect(JSON.parse(status.printed)).toMatchObject({ store: "inproc" })
    })
  ))

it("an administrator can grant the first permission on the command line", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({ token: Redacted.make("admin"), users: { ada: Redacted.make("a") } })
      const url = `weft://127.0.0.1:${port}`
      const weft = runWeft({ WEFT_STORE: url, WEFT_TOKEN: "admin" })
      const given = yield* Effect.promise(() =>
        weft("set", "--create", "weft.rights", "ada", '{ "read": [], "write": ["users"] }')
      )
      expect(given).toMatchObject({ errors: "", exitCode: 0 })
      const ada = Store.layer(RemoteStore.layer({ url, token: Redacted.make("a") }))
      yield* Effect.provide(users.set("ada", 1), ada)
    })
  ))

it("a command that ends with CommitUnknown gives advice for the command line, not for code", async () => {
  const reason = new StoreError.CommitUnknown({ message: "Ask Store.outcome", client: "s", sequence: 1 })
  const error = await Effect.runPromise(Effect.flip(showStoreError(Effect.fail(storeError(reason)))))
  expect(String(error.cause)).toContain("Store.outcome")
  expect(error[CliError.userMessage]).toContain("Check the data")
})

it("commands reach a server that asks for certificates", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({ tls: { ...server, ca: authority }, skipPermissions: true })
      const pem = (name: string, text: string) => {
        fs.writeFileSync(path.join(directory, name), text)
        return [`--tls-${name}`, path.join(directory, name)]
      }
      const options = [...pem("ca", authority), ...pem("cert", ada.cert), ...pem("key", Redacted.value(ada.key))]
      const weft = runWeft({ WEFT_STORE: `wefts://localhost:${port}` })
      for (const command of ["status", "list"])
        expect(yield* Effect.promise(() => weft(command, ...options))).toMatchObject({ exitCode: 0 })
      const members = yield* Effect.promise(() => weft("member", "list", ...options))
      expect(members.errors).toContain("not a Raft cluster")
    })
  ))

it("a server logs a repeated failure of its store only once", async () => {
  const logged: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => void logged.push(String(message)))])
  const { capabilities, changes, outcome, read } = MemoryBackend.make()
  const full = storeError(new StoreError.Unavailable({ message: "the disk is full" }))
  const backend = Backend.of({ capabilities, changes, outcome, read, commit: () => Effect.fail(full) })
  const program = Effect.gen(function* () {
    const port = yield* serve({}, Layer.succeed(Backend, backend))
    const client = Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` }))
    const write = Effect.flip(users.set("ada", 1))
    yield* Effect.provide(Effect.andThen(write, write), client)
  })
  await program.pipe(Effect.provide(logger), Effect.scoped, Effect.runPromise)
  expect(logged).toEqual([expect.stringContaining("the disk is full")])
})

it("if a server is partitioned from its cluster, the calls of its clients go to the next one", () =>
  run(
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const quick = { transport, tickInterval: 10, leaderWaitTimeout: 300 }
      const nodes = yield* makeCluster(["a", "b", "c"], () => quick)
      const ports = yield* Effect.forEach(nodes, (node) => serve({}, Layer.succeedContext(node)))
      const url = `weft://${ports.map((port) => `127.0.0.1:${port}`).join(",")}`
      const use = Effect.gen(function* () {
        yield* users.set("ada", 1)
        transport.isolated.add("a")
        yield* users.set("ada", 2)
      })
      yield* Effect.provide(use, Store.layer(RemoteStore.layer({ url })))
    })
  ))

it("if a server can't reach its store, a stream of changes continues at the next server", () =>
  run(
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const unavailable = storeError(new StoreError.Unavailable({ message: "the store is unreachable" }))
      const partitioned = { ...store, changes: () => Stream.fail(unavailable) }
      const ports = yield* Effect.forEach([partitioned, store], (each) => serve({}, Layer.succeed(Backend, each)))
      const url = `weft://${ports.map((port) => `127.0.0.1:${port}`).join(",")}`
      const use = Effect.gen(function* () {
        yield* users.set("ada", 1)
        const seen = yield* Stream.runCollect(Stream.take(users.changes({ from: 0 }), 1))
        expect(seen).toMatchObject([{ _tag: "Added", key: "ada" }])
      })
      yield* Effect.provide(use, Store.layer(RemoteStore.layer({ url })))
    })
  ))

it("if one server refuses a commit and the next replies TooOld, the result is TooOld, not CommitUnknown", () =>
  run(
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const unavailable = storeError(new StoreError.Unavailable({ message: "the store is unreachable" }))
      const tooOld = { _tag: "TooOld", versionWatermark: 0, version: 0 } as const
      const stores = [
        { ...store, commit: () => Effect.fail(unavailable) },
        { ...store, commit: () => Effect.succeed([tooOld]) }
      ]
      const ports = yield* Effect.forEach(stores, (each) => serve({}, Layer.succeed(Backend, each)))
      const url = `weft://${ports.map((port) => `127.0.0.1:${port}`).join(",")}`
      const id = { client: "s", sequence: 1 }
      const empty = { id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes: [] }
      const commit = Effect.provide(
        Effect.flatMap(Backend, (backend) => backend.commit([empty])),
        RemoteStore.layer({ url })
      )
      // On a busy machine, the client may resend the commit on the first connection just before it closes. The outcome
      // is then unknown, so the test tries again.
      expect(yield* Effect.retry(commit, { times: 10 })).toEqual([tooOld])
    })
  ))

it("a client that fails over to a lagging server does not read stale data", () =>
  run(
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const options = { transport, tickInterval: 10, consistency: "quorum" } as const
      const nodes = yield* makeCluster(["a", "b", "c"], () => options)
      const first = yield* Scope.make()
      const [a, b, c] = yield* Effect.forEach(nodes, (node, i) =>
        i === 0 ? Scope.provide(serve({}, Layer.succeedContext(node)), first) : serve({}, Layer.succeedContext(node))
      )
      const use = Effect.gen(function* () {
        yield* users.set("ada", 1)
        transport.isolated.add("b")
        yield* Effect.retry(users.set("ada", 2), { times: 10 })
        yield* Scope.close(first, Exit.void)
        expect(yield* users.get("ada")).toEqual(Option.some(2))
      })
      const url = `weft://127.0.0.1:${a},127.0.0.1:${b},127.0.0.1:${c}`
      yield* Effect.provide(use, Store.layer(RemoteStore.layer({ url })))
    })
  ))
