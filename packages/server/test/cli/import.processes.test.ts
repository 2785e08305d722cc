/** When `weft import` closes its store, what others can do meanwhile, and what an import leaves that has not ended. */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { Deferred, Effect, Fiber, Layer, Option, Redacted, Schedule, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Archive, Backup, DJobs, DMap, DPriorityQueue, DQueue, DTopic, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { asImport } from "@weft/domain/internal"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { permissions } from "../../src/auth/Permissions.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

const value = Schema.Int
const charges = DQueue.make("charges", { value })
const ledger = DMap.make("ledger", { key: Schema.Int, value })
const others = DMap.make("others", { key: Schema.Int, value })
const shop = [charges, ledger]

const weftAt =
  (store: string) =>
  (...args: ReadonlyArray<string>) =>
    Effect.promise(() => runWeft({ WEFT_STORE: store })(...args))

/** Returns a store that has only `others`, a process of it, and an export and a backup of a shop. */
const setUp = Effect.gen(function* () {
  const folder = yield* directory
  const [file, backup, path] = ["shop.ndjson", "shop.bak", "new.weft"].map((name) => join(folder, name)) as [
    string,
    string,
    string
  ]
  const old = join(folder, "old.weft")
  yield* Effect.provide(Effect.all([charges.offer(1), ledger.set(0, 5)]), Store.layer(FileBackend.layer({ path: old })))
  yield* Effect.all([weftAt(`file:${old}`)("export", "--output", file), weftAt(`file:${old}`)("backup", backup)])
  const open = (change = (backend: Backend["Service"]) => backend) => {
    const backend = Layer.provide(Layer.effect(Backend, Effect.map(Backend, change)), FileBackend.layer({ path }))
    return Effect.map(Layer.build(Store.layer(backend)), (context) => Effect.provideContext(context))
  }
  const app = yield* open()
  yield* app(others.set(1, 1))
  const fill = Stream.runDrain(Archive.import(shop, Stream.succeed(readFileSync(file, "utf8")), { replace: true }))
  return { app, backup, file, fill, open, weft: weftAt(`file:${path}`) }
})

/** Like `setUp`, with an import that has closed the store. Until `resume`, others can't tell it from a killed one. */
const stalled = Effect.gen(function* () {
  const t = yield* setUp
  const [closed, resumed] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
  const stall = Effect.andThen(Deferred.succeed(closed, undefined), Deferred.await(resumed))
  const importer = yield* Effect.forkChild(
    (yield* t.open())(asImport(() => Effect.void, Effect.andThen(stall, t.fill)))
  )
  yield* Deferred.await(closed)
  return { ...t, importer, resume: Effect.andThen(Deferred.succeed(resumed, undefined), Fiber.join(importer)) }
})

const closedByImport = { exitCode: 1, errors: expect.stringContaining("An import has closed the store") }

const test = (name: string, body: () => Generator<Effect.Effect<any, any, any>, void, any>) =>
  it(name, () => run(Effect.gen(body) as Effect.Effect<void>))

test("only several collections with a queue, a job queue or a topic close the store", function* () {
  const { app, file, weft } = yield* setUp
  const [urgent, jobs, news] = [
    DPriorityQueue.make("urgent", { value, first: "highest" }),
    DJobs.make("jobs", { value }),
    DTopic.make("news", { value })
  ]
  yield* app(Effect.all([charges.offer(1), urgent.offer(1), jobs.add(1), news.publish(1), ledger.set(1, 1)]))
  const messages: Record<string, string> = {}
  for (const names of [
    "charges",
    "ledger others",
    ...["charges", "urgent", "jobs", "news"].map((name) => `${name} ledger`)
  ]) {
    yield* weft("export", ...names.split(" "), "--output", file)
    const { errors, exitCode } = yield* weft("import", file, "--replace")
    expect(exitCode).toBe(0)
    messages[names] = errors
  }
  expect(messages).toMatchSnapshot()
})

test("a bad line, a collection that is not empty, and a dry run don't close the store", function* () {
  const { app, file, weft } = yield* setUp
  expect(yield* weft("import", file, "--dry-run")).toMatchObject({ exitCode: 0, errors: "" })
  const text = readFileSync(file, "utf8")
  writeFileSync(file, text.replace('"value":5', '"value":"5"'))
  expect((yield* weft("import", file)).errors).toMatch(/^\s*ERROR\s+Line 5.*Nothing was imported\s*$/s)
  expect(yield* app(charges.size)).toBe(0)
  writeFileSync(file, text)
  yield* app(ledger.set(1, 1))
  expect((yield* weft("import", file)).errors).toMatch(/^\s*ERROR\s+Collection "ledger" is not empty/)
})

test("a running process can't write during the import, and continues after it", function* () {
  const { app, resume, weft } = yield* stalled
  expect((yield* Effect.flip(app(others.set(1, 2)))).reason).toMatchObject({ code: "Restoring" })
  expect(yield* weft("export")).toMatchObject(closedByImport)
  yield* resume
  expect(yield* app(Effect.all([charges.take, ledger.values(), others.values()]))).toEqual([1, [5], [1]])
})

test("after a killed import, a restore needs --replace, and a live import is refused", function* () {
  const { app, backup, file, resume, weft } = yield* stalled
  expect(yield* weft("restore", backup)).toMatchObject({ exitCode: 1, errors: expect.stringContaining("--replace") })
  writeFileSync(file, yield* Effect.provide(Stream.mkString(Archive.export([ledger])), Store.layerMemory))
  expect(yield* weft("import", file, "--replace")).toMatchObject(closedByImport)
  expect((yield* weft("restore", backup, "--replace")).exitCode).toBe(0)
  yield* app(ledger.set(0, 6))
  expect((yield* Effect.flip(resume)).message).toContain("Another restore or import")
  expect(yield* app(Effect.all([ledger.values(), others.size]))).toEqual([[6], 0])
})

test("a killed import can be checked and run again, and the earlier one can't continue", function* () {
  const { app, file, resume, weft } = yield* stalled
  expect((yield* weft("import", file, "--dry-run")).exitCode).toBe(0)
  expect(yield* weft("list")).toMatchObject(closedByImport)
  expect(yield* weft("import", file)).toMatchObject({
    exitCode: 0,
    errors: expect.stringContaining("An earlier import")
  })
  yield* app(ledger.set(0, 6))
  expect((yield* Effect.flip(resume)).message).toContain("Another restore or import")
  expect(yield* app(Effect.all([charges.size, ledger.values(), others.size]))).toEqual([1, [6], 1])
})

const withoutEpochs = (backend: Backend["Service"]) => ({
  ...backend,
  raiseEpoch: () => Effect.fail(unavailable("Down"))
})

test("an import or a restore that can't begin leaves the marker of a killed import", function* () {
  const { backup, fill, importer, open, weft } = yield* stalled
  yield* Effect.flip((yield* open(withoutEpochs))(asImport(() => Effect.void, fill)))
  expect(yield* weft("list")).toMatchObject(closedByImport)
  yield* Effect.flip(
    (yield* open(withoutEpochs))(Backup.restore(Stream.succeed(readFileSync(backup)), { replace: true }))
  )
  expect(yield* weft("list")).toMatchObject(closedByImport)
  yield* Fiber.interrupt(importer)
})

test("the store opens again after an interruption or a failure", function* () {
  const { app, fill, importer, open } = yield* stalled
  yield* Fiber.interrupt(importer)
  yield* app(others.set(1, 2))
  expect(yield* Effect.flip((yield* open())(asImport(() => Effect.void, Effect.fail("failed"))))).toBe("failed")
  yield* app(others.set(1, 3))
  yield* Effect.flip((yield* open(withoutEpochs))(asImport(() => Effect.void, fill)))
  expect(yield* (yield* open())(others.values())).toEqual([3])
})

test("an import does not take over a restore that has begun during its check", function* () {
  const { backup, fill, open, weft } = yield* setUp
  const backups = [Stream.fail("gone"), Stream.succeed(readFileSync(backup))]
  const killed = Effect.flip(
    (yield* open())(
      Backup.restore(
        Stream.suspend(() => backups.pop()!),
        { replace: true }
      )
    )
  )
  yield* Effect.flip((yield* open())(asImport(() => killed, fill)))
  expect((yield* weft("list")).errors).toContain("being restored")
})

test("through a server it needs an administrator, and the audit log does not count as a topic", function* () {
  const { file } = yield* setUp
  const port = yield* serve({ audit: true, token: Redacted.make("root"), users: { clerk: Redacted.make("clerk") } })
  const [root, clerk] = ["root", "clerk"].map((token) => `weft://${token}@127.0.0.1:${port}`) as [string, string]
  const grant = permissions.set("clerk", { write: ["charges", "ledger"] })
  yield* Effect.provide(grant, Store.layer(RemoteStore.layer({ url: root })))
  expect((yield* weftAt(clerk)("import", file)).errors).toMatchSnapshot()
  expect((yield* weftAt(root)("import", file)).exitCode).toBe(0)
  expect((yield* weftAt(clerk)("get", "ledger", "0")).printed).toBe("5")
  yield* weftAt(root)("export", "ledger", "weft.audit", "--output", file)
  expect(yield* weftAt(root)("import", file, "--replace")).toMatchObject({
    exitCode: 0,
    errors: expect.not.stringContaining("closed")
  })
})

/** Starts `weft import` in a process of its own, and sends it a signal as soon as `hasBegun`. */
const killImport = Effect.fnUntraced(function* (
  store: string,
  file: string,
  signal: NodeJS.Signals,
  hasBegun: Effect.Effect<boolean>
) {
  const program = join(import.meta.dirname, "../../src/weft.ts")
  const child = spawn(process.execPath, ["--no-warnings", program, "import", file, "--store", store])
  const exited = once(child, "exit")
  yield* Effect.repeat(hasBegun, { schedule: Schedule.spaced(5), until: (begun) => begun || child.exitCode !== null })
  child.kill(signal)
  yield* Effect.promise(() => exited)
})

for (const signal of ["SIGKILL", "SIGTERM"] as const)
  test(`a user's import that gets ${signal} leaves its map marked, until it runs again`, function* () {
    const { file, weft } = yield* setUp
    const [first, heading] = (yield* weft("export", "others")).printed.split("\n")
    const entries = Array.from({ length: 600 }, (_, key) => JSON.stringify({ key, value: key }))
    writeFileSync(file, [first, heading, ...entries, '{"end":true}'].join("\n"))
    // The server holds back the commit of the last lines, so the import can't end before its signal.
    const [held, resumed] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
    const { sync: _, ...backend } = MemoryBackend.make()
    const lastKey = encode([others.name, true, 599])
    const commit: typeof backend.commit = (requests) =>
      requests.some(({ writes }) => writes.some((write) => "key" in write && write.key === lastKey))
        ? Deferred.succeed(held, undefined).pipe(
            Effect.andThen(Deferred.await(resumed)),
            Effect.andThen(backend.commit(requests))
          )
        : backend.commit(requests)
    const port = yield* serve(
      { token: Redacted.make("root"), users: { clerk: Redacted.make("clerk") } },
      Layer.succeed(Backend, { ...backend, commit })
    )
    const [root, clerk] = ["root", "clerk"].map((token) => `weft://${token}@127.0.0.1:${port}`) as [string, string]
    const app = Effect.provideContext(yield* Layer.build(Store.layer(RemoteStore.layer({ url: root }))))
    yield* app(Effect.all([permissions.set("clerk", { write: ["others"] }), ledger.set(0, 5)]))
    yield* killImport(clerk, file, signal, Deferred.isDone(held))
    yield* Deferred.succeed(resumed, undefined)

    expect((yield* Effect.flip(app(others.size))).message).toContain('An import of "others" is not complete')
    expect(yield* app(ledger.get(0))).toEqual(Option.some(5))
    for (const url of [root, clerk]) {
      expect((yield* weftAt(url)("list")).printed).toMatch(/others .* import not complete/)
      expect(yield* weftAt(url)("problems")).toMatchObject({
        exitCode: 3,
        printed: expect.stringContaining("its import is not complete")
      })
    }
    expect((yield* weftAt(clerk)("import", file)).exitCode).toBe(0)
    expect(yield* app(others.size)).toBe(600)
    expect((yield* weftAt(root)("list")).printed).not.toContain("not complete")
  })

test("no command leaves an unnoticed duplicate in a unique index, or an entry that a total can't count", function* () {
  const { app, file, weft } = yield* setUp
  const options = { key: Schema.Int, value: Schema.Struct({ email: Schema.String }) }
  const users = DMap.indexed("users", { ...options, indexes: { email: { fields: ["email"], unique: true } } })
  const coded = DMap.indexed("coded", {
    ...options,
    indexes: { email: { key: Schema.String, of: ({ email }) => [email], unique: true } }
  })
  const counted = DMap.indexed("counted", { ...options, totals: { emails: { fields: ["email"] } } })
  const importTwice = Effect.fnUntraced(function* (map: typeof users | typeof coded) {
    yield* app(Effect.all([map.set(1, { email: "ada" }), map.set(2, { email: "bob" })]))
    writeFileSync(file, (yield* weft("export", map.name)).printed.replace("bob", "ada"))
    return yield* weft("import", file, "--replace")
  })
  expect((yield* importTwice(users)).errors).toMatch(/Line 4 has the same key as line 3.*Nothing was imported/s)
  expect((yield* weft("set", "users", "3", '{"email":"ada"}')).exitCode).toBe(1)
  yield* Effect.andThen(weft("delete", "users", "1"), app(users.set(3, { email: "ada" })))
  expect(yield* app(users.by.email.get("ada"))).toEqual(Option.some([3, { email: "ada" }]))

  expect((yield* importTwice(coded)).exitCode).toBe(0)
  expect((yield* weft("problems")).printed).toContain("has not checked some entries")
  yield* app(coded.by.email.get("bob"))
  expect((yield* weft("problems")).printed).toContain('entry 2 is a duplicate in the unique index "email"')
  yield* weft("delete", "coded", "2")
  expect((yield* weft("problems")).printed).not.toContain("unique index")

  yield* app(counted.set(1, { email: "ada" }))
  expect((yield* weft("set", "counted", "2", '{"email":"ada"}', "--ttl", "1h")).errors).toContain("can't count")
  expect((yield* weft("set", "counted", "2", '{"email":"ada"}', "--ttl", "Infinity")).exitCode).toBe(0)
  expect(yield* app(counted.totals.emails.get("ada"))).toMatchObject({ count: 2 })
})

test("`weft set` gives a new entry the time to live of its map", function* () {
  const { app, weft } = yield* setUp
  const carts = DMap.make("carts", { key: Schema.Int, value, timeToLive: "1 day" })
  yield* Effect.andThen(app(carts.set(1, 1)), weft("set", "carts", "2", "2"))
  expect(Option.getOrThrow(yield* app(carts.getVersioned(2)))).toHaveProperty("expiresAtMillis")
})

test("`weft queue retry` fails if it leaves dead letters, unless --limit has asked for that", function* () {
  const { app, file, weft } = yield* setUp
  const dead = '{"value":1,"isDead":true}\n'.repeat(201)
  writeFileSync(file, readFileSync(file, "utf8").replace('{"value":1}\n', dead))
  yield* weft("import", file)
  expect((yield* weft("queue", "retry", "charges")).errors).toContain("Stopped after 100, and more are left")
  expect((yield* weft("queue", "retry", "charges", "--limit", "1")).exitCode).toBe(0)
  expect((yield* weft("queue", "retry", "charges")).exitCode).toBe(0)
  expect(yield* app(charges.size)).toBe(201)
})

it("a file that is not UTF-8 is refused, and one with a byte order mark, empty lines and CRLF is imported", () =>
  run(
    Effect.gen(function* () {
      const folder = yield* directory
      const [file, path] = [join(folder, "names.ndjson"), join(folder, "names.weft")]
      const names = DMap.make("names", { key: Schema.String, value })
      yield* Effect.provide(names.set("Müller", 1), Store.layer(FileBackend.layer({ path })))
      const weft = weftAt(`file:${path}`)
      yield* weft("export", "--output", file)
      const text = readFileSync(file, "utf8")
      writeFileSync(file, text.replace("Müller", "Möller"), "latin1")
      expect((yield* weft("import", file, "--replace")).errors).toContain("not UTF-8")
      const keys = Effect.provide(names.keys(), Store.layer(FileBackend.layer({ path })))
      expect(yield* keys).toEqual(["Müller"])
      writeFileSync(file, `\uFEFF\n${text.replace("Müller", "M\uFFFD")}`.replaceAll("\n", "\r\n"))
      yield* weft("import", file, "--replace")
      expect(yield* keys).toEqual(["M\uFFFD"])
    })
  ))
