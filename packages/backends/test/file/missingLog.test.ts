/**
 * Opening a file store must fail if its write-ahead log was lost after a crash, and must succeed if no log is needed.
 * An operator accepts the loss by creating an empty `-accept` file.
 */
import * as fs from "node:fs"
import { DatabaseSync } from "node:sqlite"
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { epochOf } from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../src/FileBackend.ts"
import { Database } from "../../src/internal/file/Database.ts"
import * as FileMaintenance from "../../src/internal/file/maintenance/FileMaintenance.ts"
import { salvage } from "../../src/internal/file/maintenance/salvage.ts"
import { inDirectory, using } from "./inDirectory.ts"
import { client, opened } from "./support.ts"

/** Returns a store as a crash leaves it. `old` is in its file, and `new` only in its log. */
const crashed = Effect.fnUntraced(function* (file: string, meanwhile: Effect.Effect<unknown, unknown> = Effect.void) {
  const copy = `${file} it's 100% #crashed`
  yield* using(file, (backend) => client(backend).set("old", "1"))
  yield* using(file, (backend) =>
    Effect.gen(function* () {
      yield* meanwhile
      yield* client(backend).set("new", "2")
      for (const end of ["", "-wal"]) fs.copyFileSync(file + end, copy + end)
    })
  )
  return copy
})

const assertRefused = Effect.fnUntraced(function* (file: string) {
  const before = fs.readFileSync(file)
  const { message, reason } = yield* Effect.flip(opened(file))
  assert.strictEqual(reason._tag, "InvalidInput")
  assert.include(message, `create the empty file ${fs.realpathSync(file)}-accept`)
  assert.isTrue(fs.readFileSync(file).equals(before))
})

for (const [what, meanwhile] of Object.entries({
  "it was opened": () => Effect.void,
  "another process has closed it": opened,
  "it was compacted": (path: string) => FileMaintenance.compact({ path })
})) {
  inDirectory(`opening fails until the missing log is back, if the crash came after ${what}`, (first) =>
    Effect.gen(function* () {
      const file = yield* crashed(first, meanwhile(first))
      fs.renameSync(`${file}-wal`, `${file}.away`)
      yield* assertRefused(file)
      yield* assertRefused(file)
      fs.renameSync(`${file}.away`, `${file}-wal`)
      assert.deepStrictEqual((yield* opened(file)).cells, { old: "1", new: "2" })
    })
  )
}

for (const journal of ["wal", "rollback"] as const) {
  inDirectory(`an -accept file accepts the loss of the log once, and begins a new epoch: ${journal}`, (first) =>
    Effect.gen(function* () {
      const file = yield* crashed(first)
      fs.rmSync(`${file}-wal`)
      fs.writeFileSync(`${file}-accept`, "")
      yield* Effect.scoped(FileBackend.make({ path: file, journal }))
      assert.isFalse(fs.existsSync(`${file}-accept`))
      const { cells, version } = yield* opened(file)
      assert.deepStrictEqual(cells, { old: "1" })
      assert.isAbove(epochOf(version), 0)
    })
  )
}

inDirectory("opening an emptied file fails, and preserves the log until the file is back", (first) =>
  Effect.gen(function* () {
    const file = yield* crashed(first)
    const whole = fs.readFileSync(file)
    fs.truncateSync(file)
    assert.include((yield* Effect.flip(opened(file))).message, "Put the file back")
    fs.writeFileSync(file, whole)
    assert.deepStrictEqual((yield* opened(file)).cells, { old: "1", new: "2" })
  })
)

inDirectory("a read by another SQLite program does not hide that the log is missing", (first) =>
  Effect.gen(function* () {
    const file = yield* crashed(first)
    fs.rmSync(`${file}-wal`)
    const other = new DatabaseSync(file, { readOnly: true })
    other.exec("SELECT count(*) FROM batches")
    other.close()
    assert.strictEqual(fs.statSync(`${file}-wal`).size, 0)
    yield* assertRefused(file)
    assert.match(salvage(file, `${file}.saved`, ".part").corruptions.join(), /crashed-wal is missing/)
    fs.writeFileSync(`${file}-accept`, "")
    assert.deepStrictEqual((yield* opened(file)).cells, { old: "1" })
  })
)

inDirectory("a store opens after a crash that follows a compaction, whose log is short", (file) =>
  using(file, (backend) =>
    Effect.gen(function* () {
      yield* client(backend).set("old", "1")
      yield* FileMaintenance.compact({ path: file })
      for (const end of ["", "-wal"]) fs.copyFileSync(file + end, `${file}.crashed${end}`)
      assert.isBelow(fs.statSync(`${file}-wal`).size, 2 * 4096)
      assert.deepStrictEqual((yield* opened(`${file}.crashed`)).cells, { old: "1" })
    })
  )
)

inDirectory("another SQLite program may empty the log of an open store", (file) =>
  using(file, (backend) =>
    Effect.gen(function* () {
      yield* client(backend).set("old", "1")
      const other = new DatabaseSync(file)
      other.exec("PRAGMA wal_checkpoint(TRUNCATE)")
      other.close()
      assert.strictEqual(fs.statSync(`${file}-wal`).size, 0)
      assert.deepStrictEqual((yield* opened(file)).cells, { old: "1" })
    })
  )
)

inDirectory("after -accept, a file has all commits if another program had checkpointed its log", (first) =>
  Effect.gen(function* () {
    const file = yield* crashed(first)
    const other = new DatabaseSync(file)
    other.exec("SELECT count(*) FROM batches")
    other.close()
    yield* assertRefused(file)
    fs.writeFileSync(`${file}-accept`, "")
    assert.deepStrictEqual((yield* opened(file)).cells, { old: "1", new: "2" })
  })
)

inDirectory("a file without its log can be salvaged and replaced", (first) =>
  Effect.gen(function* () {
    const file = yield* crashed(first)
    fs.rmSync(`${file}-wal`)
    assert.match(salvage(file, `${file}.saved`, ".part").corruptions.join(), /crashed-wal is missing/)
    assert.deepStrictEqual((yield* opened(`${file}.saved`)).cells, { old: "1" })
    yield* FileMaintenance.replace({ path: file }, Effect.void)
    assert.isAbove(epochOf((yield* opened(file)).version), 0)
  })
)

inDirectory("a crashed store can continue with a rollback journal, and then needs no log", (first) =>
  Effect.gen(function* () {
    const file = yield* crashed(first)
    yield* FileBackend.make({ path: file, journal: "rollback" })
    fs.copyFileSync(file, `${file}.alone`)
    assert.deepStrictEqual((yield* opened(`${file}.alone`)).cells, { old: "1", new: "2" })
  }).pipe(Effect.scoped)
)

inDirectory("a store opens after Node has closed its SQLite connection, as when a thread is terminated", (path) =>
  Effect.gen(function* () {
    for (const _ of ["new", "existing"]) {
      const { db, presence } = new Database({ path, journal: "wal", pageBytes: 4096, version: 0 })
      presence.leave()
      db.close()
      yield* opened(path)
    }
  })
)
