/** What `weft load` does with the store: existing keys, indexes, times to live, limits, and the running application. */
import { appendFileSync, readdirSync } from "node:fs"
import * as NodeServices from "@effect/platform-node/NodeServices"
import { Console, Context, Effect, Fiber, Layer, Option, Redacted, Schema, SchemaGetter, Stream } from "effect"
import { describe, expect, it } from "vitest"
import * as Backends from "@weft/backends/Backends"
import * as FileBackend from "@weft/backends/FileBackend"
import { DMap, Partitions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { Loader, type OnExisting } from "@weft/domain/internal/Loader"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { openInput, temporaryFile } from "../../src/cli/input.ts"
import { Spool } from "../../src/cli/load/Spool.ts"
import { write } from "../../src/cli/load/write.ts"
import { loading } from "../support/loading.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

const words = DMap.make("words", { key: Schema.Int, value: Schema.String })
const User = Schema.Struct({ email: Schema.String, city: Schema.String, spent: Schema.Int })
const options = { key: Schema.Int, value: User }
const users = DMap.indexed("users", {
  ...options,
  indexes: { email: { fields: ["email"], unique: true }, city: { fields: ["city"] } },
  totals: { spent: { fields: ["city"], sum: ({ spent }) => spent } }
})
const ada = { email: "ada@example.org", city: "Bath", spent: 5 }
const table = (...rows: Array<string>) => ["key,email,city,spent", ...rows].join("\n")

it("replaces or keeps existing entries only if it is told to, and skips equal ones", async () => {
  const { load, on, refused } = loading()
  await on(
    words.setMany([
      [1, "one"],
      [2, "two"]
    ])
  )
  const content = "key,value\n1,one\n2,zwei\n3,three"
  const counts = async (...flags: Array<string>) => JSON.parse((await load(words, content, "--json", ...flags)).printed)
  expect(await refused(words, content)).toMatch(/^Line 3, column key: .* Add --overwrite or --keep-existing\.\n\n/)
  expect(await refused(words, content, "--overwrite", "--keep-existing")).toContain("contradict")
  expect(await counts("--overwrite", "--dry-run")).toEqual({
    rows: 3,
    added: 1,
    replaced: 1,
    unchanged: 1,
    kept: 0,
    changed: 0
  })
  expect(await counts("--keep-existing")).toMatchObject({ added: 1, kept: 1 })
  expect(await on(words.values())).toEqual(["one", "two", "three"])
  expect(await counts("--overwrite")).toMatchObject({ added: 0, replaced: 1, unchanged: 2 })
  expect(await on(Effect.all([words.values(), words.size]))).toEqual([["one", "zwei", "three"], 3])
})

it("gives a new entry the map's time to live, and lets a replaced one keep its own", async () => {
  const { loaded, on } = loading()
  const sessions = DMap.make("sessions", { key: Schema.Int, value: Schema.String, timeToLive: "1 hour" })
  const expiry = async (key: number) => Option.getOrThrow(await on(sessions.getVersioned(key))).expiresAtMillis!
  await on(Effect.all([sessions.set(1, "a", { timeToLive: "9 hours" }), sessions.set(2, "a")]))
  const [own, usual] = [await expiry(1), await expiry(2)]
  await loaded(sessions, "key,value\n1,b\n3,c", "--overwrite")
  expect(await expiry(1)).toBe(own)
  expect(await expiry(3)).toBeGreaterThanOrEqual(usual)
  expect(await expiry(3)).toBeLessThan(own)
})

describe.each(["the catalog", "a module"])("an indexed map from %s", (from) => {
  it("is checked for unique keys, and has its indexes and totals right", async () => {
    const { load, module, on, refused } = loading()
    const flags = from === "a module" ? module(users) : []
    await on(users.set(1, ada))
    const indexes = await on(DMap.storedIndexes(users))
    const long = `5,e@example.org,${"x".repeat(5000)},1`
    const errors = await refused(
      users,
      table("2,b@example.org,York,1", "3,b@example.org,York,1", "4,ada@example.org,York,1", long),
      ...flags
    )
    expect(errors.split("\n").slice(0, 3)).toEqual([
      'Line 3, column email: Line 2 has the same key in the unique index "email".',
      `Line 4, column email: The map's entry 1 has the same key in the unique index "email".`,
      expect.stringMatching(/^Line 5, column city: .*keyBytes/)
    ])
    const loaded = await load(
      users,
      table("1,ada@example.org,York,7", "2,b@example.org,York,1"),
      "--overwrite",
      ...flags
    )
    expect(loaded.exitCode).toBe(0)
    expect(loaded.errors.match(/"\w+"/g)).toEqual(from === "a module" ? null : ['"spent"'])
    expect(await on(DMap.storedIndexes(users))).toEqual(indexes)
    expect(
      await on(Effect.all([users.by.city.keys({ equals: "York" }), users.by.city.keys({ equals: "Bath" })]))
    ).toEqual([[1, 2], []])
    expect(await on(users.totals.spent.get("York"))).toEqual({ count: 2, sum: 8 })
    expect(await on(Effect.isFailure(users.set(9, { ...ada, email: "b@example.org" })))).toBe(true)
  })
})

describe("--module", () => {
  it("is not needed for a unique field of a class", async () => {
    class Account extends Schema.Class<Account>("Account")({ email: Schema.String }) {}
    const accounts = DMap.indexed("accounts", {
      key: Schema.Int,
      value: Account,
      indexes: { email: { fields: ["email"], unique: true } }
    })
    const { loaded, on, refused } = loading()
    await on(accounts.set(1, new Account({ email: "a" })))
    expect(await refused(accounts, "key,email\n2,a")).toContain("entry 1 has the same key")
    expect(await loaded(accounts, "key,email\n2,b")).toHaveLength(2)
    expect(await on(DMap.storedIndexes(accounts))).toHaveLength(1)
  })

  it("is needed for a new map, and for a unique index with code", async () => {
    const email = { key: Schema.String, of: (user: typeof ada) => [user.email.toLowerCase()], unique: true } as const
    const people = DMap.indexed("people", { ...options, indexes: { email } })
    const { loaded, module, on, refused, load } = loading()
    await on(words.set(1, "one"))
    expect((await load(people, table())).errors).toMatch(/not in this store yet.* Add --module FILE/)
    expect(await refused(people, table(), ...module(words))).toContain('no map named "people"')
    expect(await loaded(people, table("1,ada@example.org,Bath,5"), ...module(people))).toEqual([[1, ada]])
    const twin = table("2,ADA@example.org,Bath,5")
    expect(await refused(people, twin)).toMatch(/unique index "email".* Add --module FILE/)
    expect(await refused(people, twin, ...module(DMap.make("people", options)))).toContain('unique index "email"')
    expect(await refused(people, twin, ...module(people))).toContain("entry 1 has the same key")
    const of = (user: typeof ada) => [user.email.toUpperCase()]
    const changed = DMap.indexed("people", { ...options, indexes: { email: { ...email, of } } })
    expect((await load(people, twin, "--dry-run", ...module(changed))).errors).toMatch(/"email".*version/s)
  })

  it("changes nothing in a dry run, which still checks a new unique index", async () => {
    const { load, module, on, store } = loading()
    const plain = DMap.make("users", options)
    const version = () =>
      Backend.use((backend) => backend.read({ keys: [], ranges: [] })).pipe(
        Effect.map((reply) => reply.version),
        Effect.provide(Backends.layer(store)),
        Effect.runPromise
      )
    const dryRun = async (...rows: Array<string>) => {
      const before = await version()
      const { errors } = await load(users, table(...rows), "--dry-run", ...module(users))
      expect(await version()).toBe(before)
      return errors
    }
    await on(words.set(1, "one"))
    expect(await dryRun("2,b,York,1")).toBe("This was a dry run. Nothing was written.\n")
    expect(await dryRun("2,b,York,1", "3,b,York,1")).toContain("Line 2 has the same key")
    await on(plain.set(1, ada))
    expect(await dryRun("2,b,York,1")).toContain('"email" lacks entries')
    await on(users.set(1, ada))
    expect(await dryRun("2,b,York,1")).not.toContain("lacks entries")
    expect(await dryRun("2,ada@example.org,York,1")).toContain("entry 1 has the same key")
  })

  it("gives the Schema its code and its services", async () => {
    const Prefix = Context.Reference("Prefix", { defaultValue: () => "none:" })
    const Sealed = Schema.String.pipe(
      Schema.decodeTo(Schema.String, {
        decode: SchemaGetter.transformEffect((text) => Prefix.useSync((prefix) => text.replace(prefix, ""))),
        encode: SchemaGetter.transformEffect((text) => Prefix.useSync((prefix) => prefix + text))
      })
    )
    const cards = DMap.make("cards", { key: Schema.Int, value: Schema.Struct({ pin: Sealed, tries: Schema.Int }) })
    const { loaded, module, on, refused, weft } = loading()
    const flags = module(cards, Layer.succeed(Prefix, "own:"))
    await on(words.set(1, "one"))
    await loaded(cards, "key,pin,tries\n1,own:12,0", ...flags)
    await loaded(cards, "key,pin,tries\n2,own:34,0", ...flags, "--decoded")
    expect(JSON.parse((await weft("get", "cards", "1", "--json")).printed)).toEqual({ pin: "own:12", tries: 0 })
    expect(JSON.parse((await weft("get", "cards", "2", "--json")).printed)).toEqual({ pin: "own:own:34", tries: 0 })
    expect(await refused(cards, "key,pin,tries\n3,1,1.5", ...flags)).toContain("Line 2, column tries:")
    expect(await refused(cards, "key,pin,tries\n3,1,0")).toMatch(/only its application knows.* Add --module FILE/)
  })

  it("is needed in a partition, which takes only its own keys", async () => {
    const { folder, load, module } = loading()
    const at = (index: number) => `${folder}/${index}.weft`
    class Shards extends Partitions.Service<Shards>()("Shards", {
      count: 2,
      backend: (i) => FileBackend.layer({ path: at(i) })
    }) {}
    const spread = DMap.make("spread", { key: Schema.Int, value: Schema.String, partitionBy: (key) => key })
    const local = DMap.make("spread", { key: Schema.Int, value: Schema.String, partitionBy: "local" })
    await Effect.runPromise(Effect.provide(Shards.all(local.set(0, "")), Shards.layer))
    const content = "key,value\n1,a\n2,a\n3,a\n4,a\n5,a"
    expect((await load(spread, content, "--store", `file:${at(0)}`)).errors).toMatch(/2 partitions.* Add --module/)
    expect((await load(spread, content, "--store", `file:${at(0)}`, ...module(spread))).errors).toContain(
      "belongs to partition 1"
    )
  })
})

it("keeps the limits of a served store, and fits its pages into them", () =>
  run(
    Effect.gen(function* () {
      const limits = { keyBytes: 100, valueBytes: 1000, requestBytes: 8000, requestWrites: 50 }
      const url = `weft://127.0.0.1:${yield* serve({}, MemoryBackend.layer({ limits }))}`
      const { file } = loading()
      const weft = (...args: Array<string>) => Effect.promise(() => runWeft({})(...args, "--store", url))
      const load = (rows: string) => weft("load", "notes", file(`key,value\n${rows}`))
      yield* weft("set", "notes", "a", "b", "--create")
      const refusals = [
        [`${"k".repeat(100)},v`, /^Line 3, column key: .*keyBytes is 100/],
        [`k,${"v".repeat(1000)}`, /^Line 3: The stored value .*valueBytes is 1000/],
        [`k,${"v".repeat(200_000)}`, /^Line 3: The row has more than/],
        [`k,"${"v\n".repeat(100_000)}`, /^Line 3: .*Perhaps a quote is not closed/]
      ] as const
      for (const [row, error] of refusals) expect((yield* load(`fine,v\n${row}`)).errors).toMatch(error)
      expect((yield* weft("get", "notes", "fine")).exitCode).toBe(2)
      expect(
        (yield* load(Array.from({ length: 200 }, (_, i) => `${i},${"v".repeat(i * 4 + 1)}`).join("\n"))).exitCode
      ).toBe(0)
      expect((yield* weft("range", "notes", "--json", "--limit", "999")).printed.split("\n")).toHaveLength(201)
    })
  ))

it("creates no Raft log in a dry run", async () => {
  const { folder, load } = loading()
  const store = `raft:?id=a&path=${folder}/a.raft`
  const { errors, exitCode } = await load(words, "key,value\n1,a", "--create", "--dry-run", "--store", store)
  expect(exitCode, errors).toBe(0)
  expect(readdirSync(folder)).toEqual(["rows"])
})

it("needs only the permissions for its map", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
      const port = yield* serve({ token: Redacted.make("admin"), users: { shop: Redacted.make("shop") } }, backend)
      yield* Effect.provide(users.set(1, ada), Store.layer(backend))
      const { file } = loading()
      const weft = (token: string, ...args: Array<string>) =>
        Effect.promise(() => runWeft({ WEFT_TOKEN: token })(...args, "--store", `weft://127.0.0.1:${port}`))
      const grant = (rights: object) => weft("admin", "set", "--create", "weft.rights", "shop", JSON.stringify(rights))
      const load = (...flags: Array<string>) => weft("shop", "load", "users", file(table("2,b,York,1")), ...flags)
      yield* grant({ read: ["users"] })
      expect(yield* load("--dry-run")).toMatchObject({ exitCode: 0 })
      expect((yield* load()).errors).toMatch(/"shop" may not .* No row was written/)
      yield* grant({ write: ["users"] })
      expect(yield* load()).toMatchObject({ exitCode: 0 })
      expect(yield* Effect.provide(users.by.email.keys({ equals: "b" }), Store.layer(backend))).toEqual([2])
    })
  ))

it("reads few huge values at a time when short rows replace them", () =>
  run(
    Effect.gen(function* () {
      const memory = Context.get(yield* Layer.build(MemoryBackend.layer()), Backend)
      const huge = Array.from({ length: 48 }, (_, key) => [key, "x".repeat(300_000)] as const)
      yield* Effect.provide(words.setMany(huge), Store.layer(Layer.succeed(Backend, memory)))
      let most = 0
      const counting = new Proxy(memory, {
        get: (target, name) =>
          name === "read"
            ? (request: Parameters<typeof memory.read>[0]) => {
                most = Math.max(most, request.keys.length)
                return target.read(request)
              }
            : Reflect.get(target, name)
      })
      const url = `weft://127.0.0.1:${yield* serve({}, Layer.succeed(Backend, counting))}`
      const rows = loading().file(["key,value", ...huge.map(([key]) => `${key},y`)].join("\n"))
      const { printed } = yield* Effect.promise(() =>
        runWeft({})("load", "words", rows, "--overwrite", "--json", "--store", url)
      )
      expect(JSON.parse(printed).replaced).toBe(48)
      expect(most).toBeLessThan(24)
    })
  ))

describe("beside the application", () => {
  const noCounts = { added: 0, replaced: 0, unchanged: 0, kept: 0, changed: 0 }
  /** Checks the entries, and returns their write. */
  const checked = Effect.fnUntraced(function* <V>(
    map: DMap.DMap<number, V, Store>,
    values: Array<V>,
    onExisting: OnExisting
  ) {
    const loader = yield* Loader.open(map, onExisting)
    const { entries } = yield* loader.check(values.map((value, key) => ({ line: key + 1, key, value })))
    const spool = new Spool(yield* temporaryFile)
    yield* Effect.andThen(
      spool.add(entries),
      Effect.suspend(() => spool.flush())
    )
    return write(loader, spool, noCounts)
  })
  const inMemory = (program: Effect.Effect<void, unknown, any>) =>
    run(Effect.provide(program, [Store.layerMemory, NodeServices.layer]) as Effect.Effect<void>)

  it("leaves out the rows whose keys it has written since the check", () =>
    inMemory(
      Effect.gen(function* () {
        yield* words.setMany([
          [0, "old"],
          [1, "old"],
          [2, "old"]
        ])
        yield* words.set(6, "old", { timeToLive: "1 hour" })
        const written = yield* checked(words, Array(7).fill("file"), "overwrite")
        yield* Effect.all([
          words.set(1, "app"),
          words.remove(2),
          words.set(3, "app"),
          words.set(4, "file"),
          words.remove(6)
        ])
        const { counts, problems } = yield* written
        expect(counts).toEqual({ added: 2, replaced: 1, unchanged: 1, kept: 0, changed: 3 })
        expect(problems.map(({ line }) => line)).toEqual([2, 3, 4])
        expect(Object.fromEntries(yield* words.entries())).toEqual({
          0: "file",
          1: "app",
          3: "app",
          4: "file",
          5: "file",
          6: "file"
        })
        expect(yield* words.size).toBe(6)
      })
    ))

  it("loses no write that comes after it has read the fields to keep", () =>
    inMemory(
      Effect.gen(function* () {
        yield* words.setMany([0, 1, 2].map((key) => [key, "old"] as const))
        const loader = yield* Loader.open(words, "overwrite")
        const stored = yield* loader.read([0, 1, 2, 3])
        yield* Effect.all([words.set(1, "app"), words.remove(2), words.set(3, "app")])
        const rows = stored.map(({ version }, key) => ({ line: key + 1, key, value: "file", basedOn: version }))
        const { entries } = yield* loader.check(rows)
        expect(yield* loader.write(entries)).toEqual(["replaced", "changed", "changed", "changed"])
        expect(yield* words.values()).toEqual(["file", "app", "app"])
      })
    ))

  it("stops at a unique key that it has taken, says how far it got, and can be repeated", () =>
    inMemory(
      Effect.gen(function* () {
        const values = Array.from({ length: 1030 }, (_, i) => ({ ...ada, email: `${i}` }))
        const written = yield* checked(users, values, "refuse")
        yield* users.set(-1, values.at(-1)!)
        expect(String((yield* Effect.flip(written)).cause)).toMatch(
          /same email.* 1024 rows up to line 1024 were written\. Run/
        )
        yield* users.remove(-1)
        expect((yield* yield* checked(users, values, "refuse")).counts.added).toBe(6)
      })
    ))

  it("stops if it adds a unique index", () =>
    inMemory(
      Effect.gen(function* () {
        const written = yield* checked(DMap.make("users", options), [ada], "refuse")
        yield* users.set(1, ada)
        expect(String((yield* Effect.flip(written)).cause)).toMatch(/unique index "email".* No row was written/)
      })
    ))

  it("keeps the fields that only its newer release knows", () =>
    inMemory(
      Effect.gen(function* () {
        const newer = DMap.make("users", {
          ...options,
          value: Schema.Struct({ ...User.fields, tag: Schema.optional(Schema.String) })
        })
        yield* DMap.make("users", options).set(0, ada)
        yield* newer.set(0, { ...ada, tag: "kept" })
        yield* yield* checked(DMap.make("users", options), [{ ...ada, spent: 6 }], "overwrite")
        expect(yield* newer.values()).toEqual([{ ...ada, spent: 6, tag: "kept" }])
      })
    ))

  it("says how far it got when it is interrupted", () =>
    inMemory(
      Effect.gen(function* () {
        const said: Array<string> = []
        const written = yield* checked(words, ["a"], "refuse")
        const listener = { ...console, error: (text: string) => void said.push(text) }
        yield* Fiber.interrupt(
          yield* Effect.forkChild(Effect.provideService(written, Console.Console, listener), { startImmediately: true })
        )
        expect(said).toEqual([expect.stringMatching(/interrupted\. No row was written, and one more commit may/)])
      })
    ))
})

it("reads no byte of a file that has changed", () =>
  run(
    Effect.gen(function* () {
      const path = loading().file("a\n")
      const { text } = yield* openInput(path)
      appendFileSync(path, "b\n")
      expect((yield* Effect.flip(Stream.runHead(text))).message).toContain("has changed while it was read")
    }).pipe(Effect.provide(NodeServices.layer))
  ))
