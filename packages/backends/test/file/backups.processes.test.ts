/** Backups of a file store, their restoration, and compaction. */
import { spawnSync } from "node:child_process"
import nodeFs, * as fs from "node:fs"
import { syncBuiltinESMExports } from "node:module"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert, describe } from "@effect/vitest"
import { Effect, Fiber, Option, Stream } from "effect"
import * as Version from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../src/FileBackend.ts"
import { fill, inDirectory, using } from "./inDirectory.ts"
import { Database } from "../../src/internal/file/Database.ts"
import { restore } from "../../src/internal/file/maintenance/maintenance.ts"
import { Presence } from "../../src/internal/file/Presence.ts"
import { newPartEnd } from "../../src/internal/file/maintenance/unfinishedCopies.ts"
import { client, contents, opened, value } from "./support.ts"

describe("backups", () => {
  inDirectory("a backup during writes is consistent, and restoring it begins a new epoch", (file) =>
    Effect.gen(function* () {
      const copy = `${file}.backup`
      yield* using(file, (backend) =>
        Effect.gen(function* () {
          const { commit } = client(backend)
          let n = 0
          const writer = yield* Effect.forkChild(
            Effect.forever(
              Effect.suspend(() =>
                commit([
                  { _tag: "Set", key: "a", value: value(String(++n)) },
                  { _tag: "Set", key: "b", value: value(String(n)) }
                ])
              )
            )
          )
          yield* Effect.sleep("20 millis")
          const { damages } = yield* FileBackend.backup({ path: file, to: copy })
          assert.deepStrictEqual(damages, [])
          yield* Fiber.interrupt(writer)
          assert.match(
            String(yield* Effect.flip(FileBackend.restore({ path: file, from: copy }))),
            /is open in a process/
          )
        })
      )
      const { a, b } = yield* using(copy, contents)
      assert.strictEqual(a, b)
      yield* FileBackend.restore({ path: file, from: copy })
      yield* using(file, (backend) =>
        Effect.gen(function* () {
          assert.deepStrictEqual(yield* contents(backend), { a, b })
          const reply = yield* backend.commit([client(backend).request([{ _tag: "Set", key: "c", value: value("x") }])])
          assert.strictEqual(reply[0]!._tag, "TooOld")
          const { version } = yield* backend.read({ keys: [], ranges: [] })
          assert.strictEqual(Version.epochOf(version), 1)
        })
      )
    })
  )

  inDirectory(
    "a store in its last epoch can be restored and saved, and clients notice that commits were lost",
    (file) =>
      Effect.gen(function* () {
        const version = Version.make(Version.maxEpoch, 0)
        new Database({ path: file, journal: "wal", pageBytes: 4096, version }).close()
        yield* fill(file, 1)
        const { cells } = yield* opened(file)
        yield* FileBackend.backup({ path: file, to: `${file}.backup` })
        yield* fill(file, 2)
        const lost = (yield* opened(file)).version
        yield* FileBackend.backup({ path: file, to: `${file}.saved`, isDamaged: true })
        yield* FileBackend.restore({ path: file, from: `${file}.backup` })
        assert.deepStrictEqual((yield* opened(file)).cells, cells)
        for (const path of [file, `${file}.saved`]) {
          assert.isAbove((yield* opened(path)).version, lost)
          const change = yield* using(path, ({ changes }) => Stream.runHead(changes({ from: lost, values: false })))
          assert.strictEqual(Option.getOrThrow(change)._tag, "Gap")
        }
      })
  )

  inDirectory("a backup is not changed by the log that an earlier file of its name has left", (file) =>
    Effect.gen(function* () {
      const copy = `${file}.backup`
      yield* using(copy, (backend) =>
        Effect.map(client(backend).set("old", "1"), () => fs.copyFileSync(`${copy}-wal`, `${copy}.log`))
      )
      fs.rmSync(copy)
      fs.renameSync(`${copy}.log`, `${copy}-wal`)
      yield* fill(file, 1)
      yield* FileBackend.backup({ path: file, to: copy })
      assert.deepStrictEqual(Object.keys(yield* using(copy, contents)), ["k0"])
    })
  )

  inDirectory("two backups to the same file at the same time are no danger to each other", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 2000)
      // One that begins after another has ended is refused.
      const backup = Effect.match(FileBackend.backup({ path: file, to: `${file}.backup` }), {
        onFailure: (error) => assert.match(String(error), /exists already/),
        onSuccess: ({ cells }) => assert.strictEqual(cells, 2000)
      })
      yield* Effect.all([backup, backup, backup], { concurrency: 3, discard: true })
      assert.lengthOf(Object.keys(yield* using(`${file}.backup`, contents)), 2000)
    })
  )

  inDirectory("an interrupted check or backup leaves nothing, and the store counts as closed", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 1)
      for (const task of [
        FileBackend.integrity({ path: file }),
        FileBackend.backup({ path: file, to: `${file}.backup` })
      ]) {
        // The task opens the file and waits for this lock.
        const other = new DatabaseSync(file)
        other.exec("BEGIN EXCLUSIVE")
        const running = yield* Effect.forkChild(task)
        while (!fs.existsSync(`${file}-open`)) yield* Effect.sleep(1)
        const interrupted = yield* Effect.forkChild(Fiber.interrupt(running))
        yield* Effect.sleep(1)
        other.exec("COMMIT")
        other.close()
        yield* Fiber.join(interrupted)
        assert.notMatch(fs.readdirSync(path.dirname(file)).join(), /-open|part/)
      }
      yield* FileBackend.backup({ path: file, to: `${file}.backup` })
      yield* FileBackend.restore({ path: file, from: `${file}.backup` })
    })
  )

  inDirectory("what a killed backup or restore has left is removed by the next one to the same file", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 1)
      const copy = `${file}.backup`
      const script = `const { newPartEnd } = await import(process.argv[1]); console.log(newPartEnd())`
      const module = new URL("../../src/internal/file/maintenance/unfinishedCopies.ts", import.meta.url).href
      const dead = spawnSync(process.execPath, ["--input-type=module", "-e", script, module], { encoding: "utf8" })
      const left = [file, copy].map((target) => target + dead.stdout.trim())
      const others = [`${copy}${newPartEnd()}`, `${copy}.old.part`, `${copy}.a-b-1-c.part`]
      for (const name of [...left, `${left[1]}-journal`, ...others]) fs.writeFileSync(name, "unfinished")
      const parts = () => fs.readdirSync(path.dirname(file)).filter((name) => name.includes(".part"))
      assert.lengthOf(parts(), 6)
      yield* FileBackend.backup({ path: file, to: copy })
      assert.lengthOf(parts(), 4)
      yield* FileBackend.restore({ path: file, from: copy })
      assert.deepStrictEqual(parts().toSorted(), others.map((name) => path.basename(name)).toSorted())
    })
  )

  inDirectory("a failed restore changes and leaves nothing", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 3)
      const names = fs.readdirSync(path.dirname(file))
      const other = path.join(path.dirname(file), "diary")
      fs.writeFileSync(other, "dear diary, this is no backup at all")
      const error = String(yield* Effect.flip(FileBackend.restore({ path: file, from: other })))
      assert.match(error, /Corrupt: The file .*diary is not a backup/)
      fs.rmSync(other)
      assert.deepStrictEqual(fs.readdirSync(path.dirname(file)), names)
      assert.deepStrictEqual(Object.keys(yield* using(file, contents)), ["k0", "k1", "k2"])
    })
  )

  inDirectory("after a failed restore, a store still notices that its last commits may be lost", (file) =>
    Effect.gen(function* () {
      const died = `${file}.died`
      yield* using(file, (backend) =>
        Effect.gen(function* () {
          for (let i = 0; i < 3; i++) yield* client(backend).commit([{ _tag: "Add", key: "a", delta: 1 }], "relaxed")
          for (const side of ["", "-wal"]) fs.copyFileSync(file + side, died + side)
        })
      )
      // A plain copy is a backup, too, and is not changed.
      const log = fs.readFileSync(`${died}-wal`)
      yield* FileBackend.restore({ path: `${file}.new`, from: died })
      assert.deepStrictEqual(Object.keys(yield* using(`${file}.new`, contents)), ["a"])
      assert.isTrue(log.equals(fs.readFileSync(`${died}-wal`)))
      fs.rmSync(`${file}-sums`)
      const damaged = new DatabaseSync(file)
      damaged.exec("UPDATE cells SET sum = 0")
      damaged.close()
      assert.match(String(yield* Effect.flip(FileBackend.restore({ path: died, from: file }))), /damaged/)
      assert.strictEqual(Version.epochOf((yield* opened(died)).version), 1)
    })
  )

  inDirectory("without a backup, a copy saves all that can still be read of a damaged store", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 300)
      const lost = new DatabaseSync(file)
      lost.exec("UPDATE cells SET sum = 0 WHERE key = CAST('k7' AS BLOB); UPDATE batches SET body = x''; VACUUM")
      lost.close()
      // The page of this value loses its header.
      const bytes = fs.readFileSync(file)
      const page = bytes.lastIndexOf("v150v150") & ~4095
      fs.writeFileSync(file, bytes.fill(0, page, page + 12))
      const copy = `${file}.backup`
      assert.strictEqual((yield* Effect.flip(FileBackend.backup({ path: file, to: copy }))).reason._tag, "Corrupt")
      const before = fs.readFileSync(file)
      const { cells, damages } = yield* FileBackend.backup({ path: file, to: copy, isDamaged: true })
      assert.include(damages.join(), "0x6b37")
      assert.isAbove(damages.length, 1)
      assert.isTrue(fs.readFileSync(file).equals(before), "the damaged store was changed")
      yield* FileBackend.restore({ path: file, from: copy })
      const saved = yield* using(file, contents)
      assert.lengthOf(Object.keys(saved), cells)
      assert.isAbove(cells, 200)
      assert.includeMembers(Object.keys(saved), ["k0", "k99"])
      assert.doesNotHaveAnyKeys(saved, ["k7", "k150"])
      assert.deepStrictEqual(
        fs.readdirSync(path.dirname(file)).filter((name) => name.includes("part")),
        []
      )
    })
  )

  inDirectory("restoring through a symbolic link replaces the store, not the link", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 2)
      yield* FileBackend.backup({ path: file, to: `${file}.backup` })
      yield* fill(file, 3)
      fs.symlinkSync(file, `${file}.link`)
      yield* FileBackend.restore({ path: `${file}.link`, from: `${file}.backup` })
      assert.deepStrictEqual(Object.keys(yield* using(file, contents)), ["k0", "k1"])
    })
  )

  inDirectory("a backup is as private as its store, and a restored store belongs to whom it belonged before", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 1)
      fs.chmodSync(file, 0o600)
      const copy = `${file}.backup`
      yield* FileBackend.backup({ path: file, to: copy })
      assert.strictEqual(fs.statSync(copy).mode & 0o777, 0o600)
      fs.chmodSync(file, 0o640)
      if (process.getuid?.() === 0) fs.chownSync(file, 1234, 5678)
      const { gid, mode, uid } = fs.statSync(file)
      yield* FileBackend.restore({ path: file, from: copy })
      const restored = fs.statSync(file)
      assert.deepStrictEqual([restored.uid, restored.gid, restored.mode], [uid, gid, mode])
    })
  )

  inDirectory("a store that is opened during a restore is not replaced", (file) =>
    Effect.gen(function* () {
      yield* fill(file, 2)
      yield* FileBackend.backup({ path: file, to: `${file}.backup` })
      const copy = nodeFs.copyFileSync
      let presence: Presence | undefined
      nodeFs.copyFileSync = (...paths) => {
        copy(...paths)
        presence = new Presence(file, "wal")
      }
      syncBuiltinESMExports()
      try {
        assert.throws(() => restore(`${file}.backup`, file, ".part"), /is open in a process/)
      } finally {
        nodeFs.copyFileSync = copy
        syncBuiltinESMExports()
        presence?.leave()
      }
      assert.isFalse(fs.existsSync(`${file}.part`))
    })
  )

  inDirectory(
    "a store that is opened at the end of a restore still notices that its last commits may be lost",
    (file) =>
      Effect.gen(function* () {
        const died = `${file}.died`
        yield* using(file, (backend) =>
          Effect.gen(function* () {
            for (let i = 0; i < 3; i++) yield* client(backend).commit([{ _tag: "Add", key: "a", delta: 1 }], "relaxed")
            for (const side of ["", "-wal"]) fs.copyFileSync(file + side, died + side)
          })
        )
        const sync = nodeFs.fsyncSync
        let presence: Presence | undefined
        nodeFs.fsyncSync = (fd) => {
          sync(fd)
          presence ??= new Presence(died, "wal")
        }
        syncBuiltinESMExports()
        try {
          assert.throws(() => restore(file, died, ".part"), /is open in a process/)
        } finally {
          nodeFs.fsyncSync = sync
          syncBuiltinESMExports()
          presence?.leave()
        }
        assert.strictEqual(Version.epochOf((yield* opened(died)).version), 1)
      })
  )

  inDirectory("a new epoch begins although another process is just committing", (file) =>
    using(file, (backend) =>
      Effect.gen(function* () {
        const other = new DatabaseSync(file)
        yield* FileBackend.raiseEpoch({
          path: file,
          // Read when the file is open.
          get flushCells() {
            other.exec("BEGIN IMMEDIATE")
            setTimeout(() => other.exec("COMMIT"), 20)
            return undefined
          }
        })
        other.close()
        assert.strictEqual(Version.epochOf((yield* backend.read({ keys: [], ranges: [] })).version), 1)
      })
    )
  )

  inDirectory("compact returns space while the store is in use", (file) =>
    using(file, (backend) =>
      Effect.gen(function* () {
        const { commit } = client(backend)
        const big = value("x".repeat(4000))
        yield* commit(Array.from({ length: 500 }, (_, i) => ({ _tag: "Set" as const, key: `k${i}`, value: big })))
        yield* commit([{ _tag: "DeleteRange", start: "k", end: "l" }])
        yield* FileBackend.compact({ path: file })
        assert.deepStrictEqual(yield* contents(backend), {})
        assert.isBelow(fs.statSync(file).size, 500 * 4000 * 4)
      })
    )
  )
})
