/** `weft backup`, `restore` and `problems` with a module that exports `stores`, on files. */
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import * as NodeFileSystem from "@effect/platform-node/NodeFileSystem"
import { Context, Effect, Layer, Redacted, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { makeCluster } from "@weft/backends/test/raftCluster"
import { DJobs, DRef, Partitions, Store, Tenants } from "@weft/domain"
import { stableText } from "@weft/domain/test/stableText"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

const note = DRef.make("note", { value: Schema.String, initial: "", partitionBy: "local" })

class Queues extends Store.named<Queues>()("queues") {}
class Shared extends Store.named<Shared>()("shared") {}

const mails = DJobs.make("mails", { value: Schema.String, store: Queues })

const names = ["queues", "main", "shared", "bank0", "bank1", "acme", "team"]

const setUp = Effect.gen(function* () {
  const folder = yield* directory
  const at = (name: string) => path.join(folder, name)
  /** The URLs that a test puts in place of the usual ones. */
  const urls = new Map<string, string>()
  const fileOf = (name: string) => `file:${at(`${name}.weft`)}`
  const backend = (name: string) => Layer.suspend(() => Backends.layer(urls.get(name) ?? fileOf(name)))
  class Bank extends Partitions.Service<Bank>()("Bank", { count: 2, backend: (index) => backend(`bank${index}`) }) {}
  class Orgs extends Tenants.Service<Orgs>()("Orgs", { backend, directory: Shared }) {}
  class Teams extends Tenants.Service<Teams>()("Teams", { backend, directory: Shared }) {}
  const stores = [
    Queues.layer(backend("queues")),
    Store.layer(backend("main")),
    Shared.layer(backend("shared"))
  ] as const
  const layer = Layer.effectDiscard(Effect.die("The command has built the application's Layer"))
  let modules = 0
  /** Returns a function that runs `weft` with a module of these exports. */
  const weftWith = (exports: object) => {
    const file = at(`${modules++}.mjs`)
    // A module in a temporary folder can't import Weft, so it gets its exports from this test.
    Object.assign(globalThis, { [file]: exports })
    fs.writeFileSync(file, `export const { ${Object.keys(exports)} } = globalThis[${JSON.stringify(file)}]`)
    return (...args: ReadonlyArray<string>) => Effect.promise(() => runWeft({})(...args, "--module", file))
  }
  const all = { stores, Bank, Orgs, Teams, layer }
  const weft = weftWith(all)
  const inStore = (name: string) => Effect.provide(Store.layer(backend(name)))
  const write = (day: string) => Effect.forEach(names, (name) => inStore(name)(note.set(`${name} ${day}`)))
  return {
    all,
    at,
    backend,
    fileOf,
    inStore,
    urls,
    weft,
    weftWith,
    write,
    /** Creates all stores, and backs them up into `monday`. */
    backUp: Effect.gen(function* () {
      yield* Effect.provide(Effect.all([Orgs.create("acme"), Teams.create("team")]), [stores[2], Bank.layer])
      yield* write("monday")
      const result = yield* weft("backup", at("monday"), "--json")
      expect(result).toMatchObject({
        errors: expect.stringMatching(/^Copied after the other stores: .*\n$/),
        exitCode: 0
      })
      return result
    }),
    restore: (...flags: ReadonlyArray<string>) => weft("restore", at("monday"), ...flags),
    notes: Effect.forEach(names, (name) => inStore(name)(note.get)),
    moveToStaging: () => names.forEach((name) => urls.set(name, fileOf(`staging-${name}`)))
  }
})

const test = (name: string, body: (tools: Effect.Success<typeof setUp>) => Generator<Effect.Effect<any, any, any>>) =>
  it(name, () => run(Effect.flatMap(setUp, Effect.fnUntraced(body)) as Effect.Effect<void, unknown>))

const notesOf = (day: string) => names.map((name) => `${name} ${day}`)

const failure = (text: RegExp) => ({ exitCode: 1, errors: expect.stringMatching(text) })

test("one backup has all stores in order, and restores them in place and into staging", function* (tools) {
  const { at, backUp, moveToStaging, notes, restore, write } = tools
  const { printed } = yield* backUp
  const rows = printed.split("\n").map((line) => JSON.parse(line))
  expect(rows.map(({ file, store }) => `${store} ${path.relative(at("monday"), file).replace("\\", "/")}`)).toEqual([
    "queues 0-queues.backup",
    "default 1-default.backup",
    "shared 2-shared.backup",
    "Bank 3-Bank/0.backup",
    "Bank 3-Bank/1.backup",
    "Orgs 4-Orgs/0-acme.backup",
    "Teams 5-Teams/0-team.backup"
  ])
  expect((yield* Effect.promise(() => runWeft({})("restore", at("monday"), "--check", "--json"))).printed).toBe(printed)
  yield* write("tuesday")
  expect(yield* restore()).toMatchObject(failure(/the store "queues": It is not empty.* --replace/))
  const restored = yield* restore("--replace", "--json")
  expect(restored).toMatchObject({ exitCode: 0, printed: expect.stringContaining(printed) })
  expect(restored.printed.match(/has gone back to an older state/g)).toHaveLength(names.length)
  expect(yield* notes).toEqual(notesOf("monday"))
  // A store with data keeps its own identity.
  moveToStaging()
  yield* write("staging")
  expect((yield* restore("--replace")).exitCode).toBe(0)
  expect(yield* notes).toEqual(notesOf("monday"))
})

test("a restore creates no store if a file is missing, foreign, swapped or corrupt", function* (tools) {
  const { at, backUp, moveToStaging, restore, weft, write } = tools
  yield* Effect.all([backUp, write("tuesday"), weft("backup", at("tuesday"))])
  moveToStaging()
  const file = at("monday/0-queues.backup")
  fs.truncateSync(file, 100)
  expect(yield* restore()).toMatchObject(failure(/0-queues.backup can't be restored/))
  for (const other of ["tuesday/0-queues.backup", "monday/1-default.backup"]) {
    fs.copyFileSync(at(other), file)
    expect(yield* restore()).toMatchObject(failure(/0-queues.backup is the backup of another store/))
  }
  fs.rmSync(file)
  expect(yield* restore()).toMatchObject(failure(/Nothing was changed.*0-queues.backup/))
  expect(fs.readdirSync(at(".")).filter((name) => name.startsWith("staging"))).toEqual([])
})

test("a restore changes nothing if the module has other stores than the backup, or one is down", function* (tools) {
  const { all, at, backend, backUp, notes, restore, urls, weftWith, write } = tools
  yield* Effect.all([backUp, write("tuesday")])
  class Bank extends Partitions.Service<Bank>()("Bank", { count: 1, backend: () => backend("bank0") }) {}
  const other = weftWith({ ...all, Bank, stores: all.stores.slice(1) })
  expect(stableText((yield* other("restore", at("monday"), "--replace")).errors)).toMatchSnapshot()
  urls.set("main", `file:${at("missing/main.weft")}`)
  expect(yield* restore("--replace")).toMatchObject(failure(/Nothing was changed[^]*stores\[1\]/))
  urls.clear()
  expect(yield* notes).toEqual(notesOf("tuesday"))
})

test("a restore changes nothing if a URL leads to another store of the backup, or two lead to one", function* (tools) {
  const { backUp, fileOf, moveToStaging, notes, restore, urls, write } = tools
  yield* Effect.all([backUp, write("tuesday")])
  urls.set("main", fileOf("queues")).set("queues", fileOf("main"))
  expect(yield* restore("--replace")).toMatchObject(failure(/"(default|queues)": Its URL leads to the store/))
  urls.clear()
  urls.set("acme", fileOf("main"))
  expect(yield* restore("--replace")).toMatchObject(failure(/"acme": Its URL leads to the store "default"/))
  urls.clear()
  expect(yield* notes).toEqual(notesOf("tuesday"))
  for (const name of ["main", "bank1", "team"]) {
    moveToStaging()
    urls.set("acme", urls.get(name)!)
    expect(yield* restore()).toMatchObject(failure(/The URLs of .*"acme".* lead to one store/))
  }
  moveToStaging()
  expect((yield* restore()).exitCode).toBe(0)
})

const mix = (source: string, other: string) =>
  failure(new RegExp(`two systems: .*${source}.* taken from, but .*${other}.*Nothing was changed.*--allow-mixed`))

/** Makes the folder that 8045a955e would have written. */
const removeSources = (folder: string) => {
  for (const each of [".", "3-Bank"]) fs.rmSync(path.join(folder, each, "locations.json"))
}

for (const isReleased of [false, true])
  test(`a restore into staging refuses a forgotten URL (released folder: ${isReleased})`, function* (tools) {
    const { at, backUp, moveToStaging, notes, restore, urls, weft, write } = tools
    yield* Effect.all([backUp, write("tuesday")])
    if (isReleased) removeSources(at("monday"))
    const forget = (name: string, folder: string) => {
      urls.delete(name)
      return Effect.ensuring(weft("restore", at(folder), "--replace"), Effect.sync(moveToStaging))
    }
    moveToStaging()
    expect(yield* forget("queues", "monday")).toMatchObject(mix('store "queues"', "default"))
    expect((yield* restore("--replace")).exitCode).toBe(0)
    // Staging now has the identities of production.
    expect(yield* forget("bank1", "monday")).toMatchObject(mix('partition 1 of "Bank"', "default"))
    expect((yield* restore("--replace")).exitCode).toBe(0)
    expect(yield* forget("acme", "monday")).toMatchObject(mix('tenant "acme"', "default"))
    yield* Effect.all([write("staging"), weft("backup", at("staging"))])
    if (!isReleased) expect(yield* forget("queues", "staging")).toMatchObject(mix("default", 'store "queues"'))
    else removeSources(at("staging"))
    expect((yield* weft("restore", at("staging"), "--replace")).exitCode).toBe(0)
    expect(yield* notes).toEqual(notesOf("staging"))
    urls.clear()
    expect(yield* notes).toEqual(notesOf("tuesday"))
    expect((yield* restore("--replace")).exitCode).toBe(0)
  })

test("a copy of a file is not the source of its backup, but a link to it or a moved store is", function* (tools) {
  const { at, backUp, fileOf, notes, restore, urls, write } = tools
  yield* Effect.all([backUp, write("tuesday")])
  fs.symlinkSync(at("queues.weft"), at("link.weft"))
  urls.set("queues", fileOf("link"))
  fs.copyFileSync(at("main.weft"), at("copy.weft"))
  urls.set("main", fileOf("copy"))
  expect(yield* restore("--replace")).toMatchObject(mix("queues", "default"))
  expect((yield* Effect.promise(() => runWeft({})("move", fileOf("main"), fileOf("moved")))).exitCode).toBe(0)
  urls.set("main", fileOf("moved"))
  expect((yield* restore("--replace")).exitCode).toBe(0)
  expect(yield* notes).toEqual(notesOf("monday"))
})

test("a lost store is replaced at its own address, and at another with --allow-mixed", function* (tools) {
  const { at, backUp, fileOf, notes, restore, urls, write } = tools
  yield* Effect.all([backUp, write("tuesday")])
  fs.rmSync(at("queues.weft"))
  for (let round = 0; round < 2; round++) expect((yield* restore("--replace")).exitCode).toBe(0)
  // Another machine may have the same paths.
  fs.rmSync(at("queues.weft"))
  const sources = fs.readFileSync(at("monday/locations.json"), "utf8")
  fs.writeFileSync(at("monday/locations.json"), sources.replaceAll('"machine":"', '"machine":"other'))
  expect(yield* restore("--replace")).toMatchObject(mix("default", "queues"))
  urls.set("queues", fileOf("new"))
  expect((yield* restore("--replace", "--allow-mixed")).exitCode).toBe(0)
  expect(yield* notes).toEqual(notesOf("monday"))
  fs.writeFileSync(at("monday/locations.json"), "{")
  expect(yield* restore("--replace")).toMatchObject(failure(/locations.json is corrupt/))
})

for (const isAlone of [false, true])
  test(`a store that has replaced a lost one counts as its source (restored alone: ${isAlone})`, function* (tools) {
    const { at, backUp, fileOf, moveToStaging, restore, urls } = tools
    yield* backUp
    const file = at(`monday/${fs.readdirSync(at("monday")).find((name) => name.includes("queues"))}`)
    const restoreAlone = (url: string, ...flags: Array<string>) =>
      Effect.promise(() => runWeft({})("restore", file, "--store", url, ...flags))
    urls.set("queues", fileOf("new"))
    expect((yield* isAlone ? restoreAlone(fileOf("new")) : restore("--replace", "--allow-mixed")).exitCode).toBe(0)
    expect((yield* restoreAlone(fileOf("new"), "--replace")).exitCode).toBe(0)
    moveToStaging()
    const ofStaging = urls.get("queues")!
    urls.set("queues", fileOf("new"))
    expect(yield* restore("--replace")).toMatchObject(mix("queues", "default"))
    // Staging gets no stand-in: not by a restore of all stores, by one into a store with data, or with new keys.
    urls.set("queues", ofStaging)
    if (isAlone) expect((yield* restoreAlone(ofStaging, "--new-keys")).exitCode).toBe(0)
    expect((yield* restore("--replace")).exitCode).toBe(0)
    expect((yield* restoreAlone(ofStaging, "--replace")).exitCode).toBe(0)
    expect((yield* restore("--replace")).exitCode).toBe(0)
  })

test("a server is the source under another spelling, and no secret is recorded", function* (tools) {
  const { at, backUp, restore, urls } = tools
  const token = "the-secret"
  const port = yield* serve({ token: Redacted.make(token) })
  urls.set("main", `weft://${token}@127.0.0.1:${port}`)
  yield* backUp
  expect(fs.readFileSync(at("monday/locations.json"), "utf8")).not.toMatch(/secret|127\.0/)
  urls.set("main", `weft://${token}@localhost:${port}`)
  expect((yield* restore("--replace")).exitCode).toBe(0)
})

test("a restore of partitions in code refuses a forgotten URL", function* (tools) {
  const { all, at, backUp, fileOf, inStore, urls, write } = tools
  const withFiles = Effect.provide(NodeFileSystem.layer)
  yield* Effect.all([backUp, withFiles(all.Bank.backup(at("bank"))), write("tuesday")])
  const restore = (allowMixed?: boolean) => withFiles(all.Bank.restore(at("bank"), { replace: true, allowMixed }))
  urls.set("bank0", fileOf("staging0"))
  expect((yield* Effect.flip(restore())).message).toMatch(/systems: partition 1 of "Bank" .*, but partition 0/)
  expect(yield* inStore("bank1")(note.get)).toBe("bank1 tuesday")
  yield* restore(true)
  urls.clear()
  fs.rmSync(at("bank0.weft"))
  yield* restore()
  // With nothing left to lose, any address will do.
  for (const name of ["bank0", "bank1"]) fs.rmSync(at(`${name}.weft`))
  urls.set("bank1", fileOf("elsewhere"))
  yield* restore()
  expect(yield* inStore("bank1")(note.get)).toBe("bank1 monday")
})

test("a store with several names is restored once, and keeps a newer tenant", function* (tools) {
  const { all, backUp, fileOf, notes, restore, urls, write } = tools
  yield* Effect.provide(Effect.void, all.Bank.layer)
  urls.set("main", fileOf("bank0")).set("shared", fileOf("bank0"))
  yield* backUp
  const before = yield* notes
  yield* Effect.all([write("tuesday"), Effect.provide(all.Orgs.create("newer"), all.stores[2])])
  expect((yield* restore("--replace")).exitCode).toBe(0)
  expect(yield* notes).toEqual(before)
  yield* note.get.pipe(Effect.provide(Layer.provide(all.Orgs.store("newer"), all.stores[2])))
})

test("a store that was cloned from another is restored from its own file", function* (tools) {
  const { at, backUp, inStore, notes, restore, write } = tools
  yield* inStore("main")(note.set("template"))
  fs.copyFileSync(at("main.weft"), at("queues.weft"))
  yield* Effect.all([backUp, write("tuesday")])
  expect((yield* restore("--replace")).exitCode).toBe(0)
  expect(yield* notes).toEqual(notesOf("monday"))
})

test("a backup copies the other stores if some are down or corrupt, and writes no manifest", function* (tools) {
  const { at, backUp, weft } = tools
  yield* backUp
  for (const name of ["queues", "bank1"]) fs.rmSync(at(`${name}.weft`))
  // SQLite's check of the file finds this row, but no read of the store does.
  const database = new DatabaseSync(at("acme.weft"))
  database.exec("CREATE TABLE bad (a CHECK (a > 0)); PRAGMA ignore_check_constraints = ON; INSERT INTO bad VALUES (0)")
  database.close()
  expect(yield* weft("backup", at("tuesday"))).toMatchObject(
    failure(/not complete[^]*stores\[0\]: .*queues.weft[^]*partitions "Bank": [^]*tenant "acme": .*is corrupt/)
  )
  const files = fs.readdirSync(at("tuesday"), { recursive: true, encoding: "utf8" }).map((file) => path.basename(file))
  expect(files.filter((file) => file.includes(".")).sort()).toEqual([
    "0-default.backup",
    "0-team.backup",
    "1-shared.backup"
  ])
})

test("problems reports a dead job in a named store, and a store that is down", function* (tools) {
  const { all, at, backUp, weft } = tools
  yield* backUp
  expect(yield* weft("problems")).toMatchObject({ errors: "Nothing is wrong.\n", exitCode: 0 })
  const die = Effect.exit(mails.process(() => Effect.fail("no mail server")))
  yield* Effect.provide(Effect.andThen(mails.add("ada", { maxAttempts: 1 }), die), all.stores[0])
  expect(yield* weft("problems")).toMatchObject({
    exitCode: 3,
    printed: expect.stringMatching(/store queues: .*mails: 1 dead job/)
  })
  fs.rmSync(at("main.weft"))
  expect((yield* weft("problems", "--json")).printed).toMatch(/stores\[1\][^]*"store":"queues"/)
})

test("a command refuses a module that lacks a store, and says what it leaves out", function* (tools) {
  const { all, at, backend, backUp, weftWith } = tools
  const { Bank, stores } = all
  yield* backUp
  const problems = (exports: object) => weftWith(exports)("problems")
  for (const user of [{ mails }, { Queues }])
    expect(yield* problems({ ...user, stores: stores.slice(1) })).toMatchObject(failure(/the store "queues"/))
  expect(yield* problems({ layer: all.layer })).toMatchObject(failure(/any store.* Export `stores`/))
  expect(yield* problems({ stores: stores[0] })).toMatchObject(failure(/not a list of Layers/))
  expect(yield* problems({ Bank, stores: [Bank.layer] })).toMatchObject(failure(/Export only the class/))
  class Guests extends Tenants.Service<Guests>()("Guests", { backend }) {}
  expect((yield* problems({ Guests, stores: [stores[0]] })).errors).toMatchSnapshot()
  const read = ServerFunction.make("read", { partition: { of: Bank, by: () => "a" }, run: () => Effect.void })
  expect((yield* weftWith({ read, stores })("backup", at("tuesday"))).printed).toContain("3-Bank")
})

test("a restore of only a directory's store lists no removed tenant again", function* ({ all, at, backUp, fileOf }) {
  const { Orgs, stores, Teams } = all
  const inDirectory = Effect.provide(stores[2])
  yield* backUp
  yield* inDirectory(Effect.all([Orgs.remove("acme"), Orgs.create("later"), Orgs.remove("later")]))
  const args = ["restore", at("monday/2-shared.backup"), "--replace", "--store", fileOf("shared")]
  expect(yield* Effect.promise(() => runWeft({})(...args))).toMatchObject({ exitCode: 0 })
  expect(yield* inDirectory(Effect.forEach([Orgs.names, Teams.names], Stream.runCollect))).toEqual([[], ["team"]])
  const entries = yield* Effect.promise(() =>
    runWeft({ WEFT_STORE: fileOf("shared") })("range", "weft.tenants.Orgs", "--json")
  )
  expect(JSON.parse(entries.printed)).toMatchObject({ key: "acme", value: { state: "removed" } })
})

test("a command names the tenants and partitions whose class the module does not export", function* (tools) {
  const { all, at, backUp, fileOf, urls, weft, weftWith } = tools
  yield* backUp
  urls.set("main", fileOf("bank0"))
  const some = weftWith({ stores: all.stores, Orgs: all.Orgs })
  expect(yield* some("backup", at("tuesday"))).toMatchObject(
    failure(/^(?=[^]*Left out: the partitions)(?=[^]*Left out: the tenants in weft.tenants.Teams)[^]*add --partial/)
  )
  expect((yield* some("restore", at("tuesday"), "--check")).exitCode).toBe(0)
  expect(yield* some("problems")).toMatchObject(failure(/add --partial/))
  const { exitCode, printed } = yield* some("backup", at("wednesday"), "--partial", "--json")
  expect([exitCode, JSON.parse(printed.split("\n")[0]!).leftOut.length]).toEqual([0, 2])
  expect((yield* weft("problems")).errors).not.toContain("Left out")
  const ofTenant = weftWith({ stores: [Store.layer(tools.backend("acme"))] })
  expect(yield* ofTenant("backup", at("thursday"))).toMatchObject(failure(/Left out: the other tenants/))
})

test("a backup fails if a server in the module has a named store that the module lacks", function* (tools) {
  const { all, at, backend, urls, weftWith } = tools
  const [queues, main] = all.stores
  urls.set("main", `weft://127.0.0.1:${yield* serve({}, Layer.orDie(Layer.merge(backend("served"), queues)))}`)
  expect(yield* weftWith({ stores: [main] })("backup", at("some"))).toMatchObject(failure(/named store "queues"/))
  expect((yield* weftWith({ stores: [queues, main] })("backup", at("all"))).exitCode).toBe(0)
})

test("`stores` provides what the backends of a class need", function* ({ at, backend, backUp, weftWith }) {
  class Prefix extends Context.Service<Prefix, string>()("Prefix") {}
  class Bank extends Partitions.Service<Bank>()("Bank", {
    count: 2,
    backend: (index) => Layer.unwrap(Prefix.useSync((prefix) => backend(`${prefix}${index}`)))
  }) {}
  yield* backUp
  const weft = weftWith({ Bank, stores: [Layer.succeed(Prefix, "bank")] })
  expect((yield* weft("backup", at("tuesday"))).exitCode).toBe(0)
  expect((yield* weft("restore", at("tuesday"), "--replace")).exitCode).toBe(0)
})

test("a store on embedded Raft nodes is backed up and restored through their server", function* (tools) {
  const { backUp, notes, restore, urls, write } = tools
  const [node] = yield* makeCluster(["a"], () => ({ tickInterval: 10 }))
  urls.set("main", `weft://127.0.0.1:${yield* serve({}, Layer.succeedContext(node!))}`)
  yield* Effect.all([backUp, write("tuesday")])
  expect((yield* restore("--replace")).exitCode).toBe(0)
  expect(yield* notes).toEqual(notesOf("monday"))
  urls.set("main", "raft://?id=d&listen=127.0.0.1:0&join=127.0.0.1:1")
  expect(yield* restore("--replace")).toMatchObject(failure(/can't be a node of a Raft cluster/))
})
