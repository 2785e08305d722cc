/** `weft backup` and `weft restore`, for files that are corrupt and for users of a server. */
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { Effect, Redacted, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backup, DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { stableText } from "@weft/domain/test/stableText"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as Permissions from "../../src/auth/Permissions.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

const users = DMap.make("users", { key: Schema.String, value: Schema.Int })

const weft = (store: string, ...args: ReadonlyArray<string>) =>
  Effect.promise(() => runWeft({ WEFT_STORE: store })(...args))

const failsWith = (text: string) => ({ exitCode: 1, printed: "", errors: expect.stringContaining(text) })

/** A test that gets a file store with two users, and a backup of it. */
const withBackup = (name: string, body: (file: string, backup: string) => Effect.Effect<void, unknown, Scope.Scope>) =>
  it(name, () =>
    run(
      Effect.gen(function* () {
        const file = path.join(yield* directory, "desk.weft")
        const write = Effect.all([users.set("ada", 1), users.set("bob", 2)])
        yield* Effect.provide(write, Store.layer(FileBackend.layer({ path: file })))
        expect(yield* weft(`file:${file}`, "backup", `${file}.backup`)).toMatchObject({ exitCode: 0, errors: "" })
        yield* body(file, `${file}.backup`)
      })
    )
  )

withBackup("a backup file has mode 0600, is never overwritten, and can be checked without a store", (file, backup) =>
  Effect.gen(function* () {
    expect(fs.statSync(backup).mode & 0o777).toBe(0o600)
    const again = yield* weft(`file:${file}`, "backup", backup)
    expect(again).toMatchObject(failsWith(backup))
    expect(stableText(again.errors)).toMatchSnapshot()
    expect(yield* weft(`file:${file}`, "backup", `${file}.missing/a`)).toMatchObject(failsWith("No backup was made"))
    const { printed } = yield* weft("nowhere:", "restore", backup, "--check", "--json")
    expect(JSON.parse(printed)).toMatchObject({ file: backup, version: 2, records: 4, bytes: fs.statSync(backup).size })
    // Simulates the partial file of a killed backup.
    fs.renameSync(backup, `${backup}.0123456789abcdef.part`)
    yield* weft(`file:${file}`, "backup", backup)
    expect(fs.readdirSync(path.dirname(file)).join()).not.toContain("part")
  })
)

withBackup("backup and problems warn of an empty store, whose URL may be mistyped", (file) =>
  Effect.gen(function* () {
    const warns = { exitCode: 0, errors: expect.stringContaining("check the store's URL") }
    expect(yield* weft("memory", "backup", `${file}.empty`)).toMatchObject(warns)
    expect(yield* weft("memory", "problems")).toMatchObject(warns)
    expect(yield* weft(`file:${file}`, "list")).toMatchObject({ errors: "" })
  })
)

withBackup("restoring a truncated backup fails, and replaces or creates nothing", (file, backup) =>
  Effect.gen(function* () {
    fs.truncateSync(backup, fs.statSync(backup).size - 1)
    for (const target of [file, `${file}.new`]) {
      expect(yield* weft(`file:${target}`, "restore", backup, "--replace")).toMatchObject(failsWith("not complete"))
    }
    expect(fs.readdirSync(path.dirname(file)).join()).not.toContain(".new")
    expect(yield* weft(`file:${file}`, "get", "users", "bob")).toMatchObject({ printed: "2" })
    expect(yield* weft("memory", "restore", file)).toMatchObject(failsWith("If it is a file store"))
  })
)

withBackup("a corrupt file is replaced by its backup, or by what can be read of it", (file, backup) =>
  Effect.gen(function* () {
    // A large value has a block of its own.
    const texts = DMap.make("texts", { key: Schema.String, value: Schema.String })
    yield* Effect.provide(texts.set("large", "x".repeat(5000)), Store.layer(FileBackend.layer({ path: file })))
    const database = new DatabaseSync(file)
    database.exec("UPDATE blocks SET sum = 0 WHERE length(body) > 5000; UPDATE batches SET body = x''")
    database.close()
    const store = `file:${file}`
    expect(yield* weft(store, "backup", `${file}.saved`, "--corrupted")).toMatchObject({
      exitCode: 0,
      errors: expect.stringContaining("Not copied")
    })
    expect(yield* weft(store, "restore", `${file}.saved`, "--replace")).toMatchObject({ exitCode: 0 })
    expect((yield* weft(store, "range", "users")).printed).toMatch(/ada +1\nbob +2$/)
    fs.writeFileSync(file, "x".repeat(10_000))
    expect(yield* weft(store, "restore", backup, "--replace")).toMatchObject({ exitCode: 0 })
    expect(yield* weft(store, "get", "users", "bob")).toMatchObject({ printed: "2" })
    expect(fs.readdirSync(path.dirname(file)).join()).not.toMatch(/part|salvage/)
  })
)

withBackup(
  "only an administrator can back up and restore a server, and a restore keeps its audit log",
  (file, backup) =>
    Effect.gen(function* () {
      const port = yield* serve({ token: Redacted.make("admin"), users: { eve: Redacted.make("eve") }, audit: true })
      const [admin, eve] = ["admin", "eve"].map((token) => `weft://${token}@127.0.0.1:${port}`) as [string, string]
      const as = <A, E>(url: string, self: Effect.Effect<A, E, Store>) =>
        Effect.provide(self, Store.layer(RemoteStore.layer({ url })))
      expect(yield* weft(admin, "restore", backup)).toMatchObject({ exitCode: 0, errors: "" })
      yield* as(admin, Permissions.permissions.set("eve", { read: ["*"], write: ["*"] }))
      yield* as(eve, users.set("eve", 3))
      expect(yield* weft(eve, "backup", `${file}.eve`)).toMatchObject(failsWith("may not use the whole store"))
      expect(fs.readdirSync(path.dirname(file)).join()).not.toContain(".eve")
      expect(yield* weft(eve, "restore", backup, "--replace")).toMatchObject(failsWith("may not use"))
      expect((yield* Effect.flip(as(eve, Backup.raiseEpoch()))).reason._tag).toBe("Denied")
      const beyond = Effect.flatMap(Backend, (backend) => backend.raiseEpoch!(Number.MAX_SAFE_INTEGER))
      expect((yield* Effect.flip(Effect.provide(beyond, RemoteStore.layer({ url: admin })))).reason._tag).toBe(
        "LimitExceeded"
      )
      expect(yield* as(eve, users.keys())).toEqual(["ada", "bob", "eve"])
      expect(yield* weft(admin, "restore", backup)).toMatchObject(failsWith("add --replace"))
      expect(yield* weft(admin, "restore", backup, "--replace")).toMatchObject({ exitCode: 0 })
      expect(yield* as(admin, users.keys())).toEqual(["ada", "bob"])
      expect((yield* as(admin, Permissions.audit.values({ limit: 1_000 }))).map(({ user }) => user)).toContain("eve")
    })
)
