/** Replaces the file of a store by a backup, salvages a corrupt one, and compacts it. */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert, describe } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Stream } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as Backup from "@weft/domain/Backup"
import * as Version from "@weft/domain/core/commits/Version"
import { isSystemKey } from "@weft/domain/core/SystemKeys"
import { Store } from "@weft/domain/Store"
import * as FileBackend from "../../src/FileBackend.ts"
import { fill, inDirectory, using } from "./inDirectory.ts"
import { Database } from "../../src/internal/file/Database.ts"
import * as FileMaintenance from "../../src/internal/file/maintenance/FileMaintenance.ts"
import { Presence } from "../../src/internal/file/Presence.ts"
import { newTempSuffix } from "../../src/internal/file/maintenance/unfinishedCopies.ts"
import { client, contents, opened, value } from "./support.ts"

const backupOf = (file: string) =>
  Effect.provide(Stream.runCollect(Backup.stream()), Store.layer(FileBackend.layer({ path: file })))

/** Replaces a file by a backup. `afterRestore` runs when the new store is complete. */
const restore = (
  file: string,
  backup: ReadonlyArray<Uint8Array>,
  afterRestore: Effect.Effect<unknown, string> = Effect.void
) =>
  FileMaintenance.replace(
    { path: file },
    Effect.flatMap(Backend, (backend) =>
      Effect.provide(Backup.restore(Stream.fromIterable(backup)), Store.layer(Layer.succeed(Backend, backend)))
    ).pipe(Effect.andThen(afterRestore))
  )

const keysIn = (file: string) =>
  Effect.map(using(file, contents), (all) => Object.keys(all).filter((key) => !isSystemKey(key)))

const filesBeside = (file: string) => fs.readdirSync(path.dirname(file))

describe("replacing a file", () => {
  inDirectory("begins a higher epoch than the old store had, even if the old store is corrupt", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 2)
      const backup = yield* backupOf(file)
      yield* fill(file, 3)
      yield* using(file, (backend) => backend.raiseEpoch!(Version.make(4, 0)))
      const corrupt = new DatabaseSync(file)
      corrupt.exec("UPDATE blocks SET sum = 0")
      corrupt.close()
      yield* restore(file, backup)
      assert.deepStrictEqual(yield* keysIn(file), ["k0", "k1"])
      assert.strictEqual(Version.epochOf((yield* opened(file)).version), 6)
      assert.notMatch(filesBeside(file).join(), /part/)
    })
  )

  inDirectory("works in the highest possible epoch, and change streams report a Gap", (file) =>
    Effect.gen(function* () {
      const version = Version.make(Version.maxEpoch, 0)
      new Database({ path: file, journal: "wal", pageBytes: 4096, version }).close()
      yield* fill(file, 1)
      const backup = yield* backupOf(file)
      yield* fill(file, 2)
      const lost = (yield* opened(file)).version
      yield* FileMaintenance.salvage({ path: file, to: `${file}.saved` })
      yield* restore(file, backup)
      assert.deepStrictEqual(yield* keysIn(file), ["k0"])
      for (const path of [file, `${file}.saved`]) {
        assert.isAbove((yield* opened(path)).version, lost)
        const change = yield* using(path, ({ changes }) => Stream.runHead(changes({ from: lost, values: false })))
        assert.strictEqual(Option.getOrThrow(change)._tag, "Gap")
      }
    })
  )

  inDirectory("ignores the write-ahead log that an earlier file of the same name has left", (file) =>
    Effect.gen(function* () {
      const copy = `${file}.copy`
      yield* using(copy, (backend) =>
        Effect.map(client(backend).set("old", "1"), () => fs.copyFileSync(`${copy}-wal`, `${copy}.log`))
      )
      fs.rmSync(copy)
      fs.renameSync(`${copy}.log`, `${copy}-wal`)
      yield* fill(file, 1)
      yield* restore(copy, yield* backupOf(file))
      assert.deepStrictEqual(yield* keysIn(copy), ["k0"])
    })
  )

  inDirectory("removes the temporary files of a killed process", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 1)
      const script = `const { newTempSuffix } = await import(process.argv[1]); console.log(newTempSuffix())`
      const module = new URL("../../src/internal/file/maintenance/unfinishedCopies.ts", import.meta.url).href
      const dead = spawnSync(process.execPath, ["--input-type=module", "-e", script, module], { encoding: "utf8" })
      const left = file + dead.stdout.trim()
      const others = [`${file}${newTempSuffix()}`, `${file}.old.part`, `${file}.a-b-1-c.part`]
      for (const name of [left, `${left}-journal`, ...others]) fs.writeFileSync(name, "unfinished")
      yield* restore(file, yield* backupOf(file))
      assert.sameMembers(
        filesBeside(file).filter((name) => name.includes(".part")),
        others.map((name) => path.basename(name))
      )
    })
  )

  inDirectory("changes nothing and leaves no files if it fails, or if a process opens the store meanwhile", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 2)
      const backup = yield* backupOf(file)
      yield* fill(file, 3)
      const names = filesBeside(file)
      assert.strictEqual(yield* Effect.flip(restore(file, backup, Effect.fail("no"))), "no")
      assert.deepStrictEqual(filesBeside(file), names)
      let presence: Presence | undefined
      const open = Effect.sync(() => (presence = new Presence(file, "wal")))
      assert.match(String(yield* Effect.flip(restore(file, backup, open))), /is open in a process/)
      presence!.leave()
      assert.deepStrictEqual(yield* keysIn(file), ["k0", "k1", "k2"])
    })
  )

  inDirectory("keeps a symbolic link and the permissions, and a new file is private", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 2)
      const backup = yield* backupOf(file)
      yield* fill(file, 3)
      fs.chmodSync(file, 0o640)
      if (process.getuid?.() === 0) fs.chownSync(file, 1234, 5678)
      const { gid, mode, uid } = fs.statSync(file)
      fs.symlinkSync(file, `${file}.link`)
      yield* restore(`${file}.link`, backup)
      const restored = fs.statSync(file)
      assert.deepStrictEqual([restored.uid, restored.gid, restored.mode], [uid, gid, mode])
      assert.deepStrictEqual(yield* keysIn(file), ["k0", "k1"])
      yield* restore(`${file}.new`, backup)
      assert.strictEqual(fs.statSync(`${file}.new`).mode & 0o777, 0o600)
    })
  )
})

describe("maintenance", () => {
  inDirectory("an interrupted integrity check leaves no files, and the store counts as closed", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 1)
      // The check opens the file and waits for this lock.
      const other = new DatabaseSync(file)
      other.exec("BEGIN EXCLUSIVE")
      const running = yield* Effect.forkChild(FileMaintenance.integrity({ path: file }))
      while (!fs.existsSync(`${file}-open`)) yield* Effect.sleep(1)
      const interrupted = yield* Effect.forkChild(Fiber.interrupt(running))
      yield* Effect.sleep(1)
      other.exec("COMMIT")
      other.close()
      yield* Fiber.join(interrupted)
      assert.notMatch(filesBeside(file).join(), /-open/)
    })
  )

  inDirectory("salvage copies all readable cells of a corrupt store, and does not change it", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 1000)
      const lost = new DatabaseSync(file)
      lost.exec(
        "UPDATE blocks SET sum = 0 WHERE instr(body, CAST('v70v70' AS BLOB)) > 0; UPDATE batches SET body = x''; VACUUM"
      )
      lost.close()
      // The page of this value loses its header.
      const bytes = fs.readFileSync(file)
      const page = bytes.lastIndexOf("v350v350") & ~4095
      fs.writeFileSync(file, bytes.fill(0, page, page + 12))
      assert.strictEqual((yield* Effect.flip(backupOf(file))).reason._tag, "Corrupt")
      const before = fs.readFileSync(file)
      const { cells, corruptions } = yield* FileMaintenance.salvage({ path: file, to: `${file}.saved` })
      assert.include(corruptions.join(), "block of cells at 0x6b3")
      assert.isAbove(corruptions.length, 1)
      assert.isTrue(fs.readFileSync(file).equals(before), "the corrupt store was changed")
      const saved = yield* keysIn(`${file}.saved`)
      assert.lengthOf(saved, cells)
      assert.isAbove(cells, 850)
      assert.includeMembers(saved, ["k0", "k99"])
      assert.notIncludeMembers(saved, ["k70", "k350"])
      assert.notMatch(filesBeside(file).join(), /part/)
    })
  )

  inDirectory("raiseEpoch succeeds while another process is in the middle of a commit", (file) =>
    using(file, (backend) =>
      Effect.gen(function* () {
        const other = new DatabaseSync(file)
        other.exec("BEGIN IMMEDIATE")
        setTimeout(() => other.exec("COMMIT"), 20)
        yield* backend.raiseEpoch!(0)
        other.close()
        assert.strictEqual(Version.epochOf((yield* backend.read({ keys: [], ranges: [] })).version), 1)
      })
    )
  )

  inDirectory("compact frees disk space while the store is in use", (file) =>
    using(file, (backend) =>
      Effect.gen(function* () {
        const { commit } = client(backend)
        const big = value("x".repeat(4000))
        yield* commit(Array.from({ length: 500 }, (_, i) => ({ _tag: "Set" as const, key: `k${i}`, value: big })))
        yield* commit([{ _tag: "DeleteRange", start: "k", end: "l" }])
        yield* FileMaintenance.compact({ path: file })
        assert.deepStrictEqual(yield* contents(backend), {})
        assert.isBelow(fs.statSync(file).size, 500 * 4000 * 4)
      })
    )
  )
})
