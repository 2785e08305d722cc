/**
 * Relaxed commits, which are acknowledged before they are synced, and cached empty ranges. Power cuts are tested in
 * `crash`.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Option, Stream } from "effect"
import { sealRequest } from "@weft/domain/core/machine/Machine"
import * as MachineLimits from "@weft/domain/core/commits/Limits"
import * as Version from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../src/FileBackend.ts"
import { Database } from "../../src/internal/file/Database.ts"
import { FileStore } from "../../src/internal/file/FileStore.ts"
import { salvage } from "../../src/internal/file/maintenance/salvage.ts"
import { using } from "./inDirectory.ts"
import { client, contents, memoryDirectory, opened, value } from "./support.ts"

const inDirectory = (name: string, body: (file: string) => Effect.Effect<void, unknown>) =>
  it.live(name, () => Effect.scoped(Effect.flatMap(memoryDirectory, (dir) => body(path.join(dir, "desk.weft")))))

const set = (key: string, text: string) => [{ _tag: "Set", key, value: value(text) } as const]

/** Makes relaxed commits, and copies the files as a crash would leave them. Returns the last version. */
const crash = (file: string, crashedFile: string) =>
  Effect.scoped(
    Effect.gen(function* () {
      const backend = yield* FileBackend.make({ path: file })
      const { version: base } = yield* backend.read({ keys: [], ranges: [] })
      const { request } = client(backend)
      yield* backend.commit([{ ...request(set("a", "1")), base }])
      for (let i = 0; i < 5; i++) yield* backend.commit([{ ...request(set("b", `${i}`), "relaxed"), base }])
      for (const side of ["", "-wal"]) fs.copyFileSync(file + side, crashedFile + side)
      return (yield* backend.read({ keys: [], ranges: [] })).version
    })
  )

describe("relaxed commits", () => {
  inDirectory("survive a crash of all processes, which begins one new epoch; a clean close begins none", (file) =>
    Effect.gen(function* () {
      const crashedFile = `${file}.died`
      const lastVersion = yield* crash(file, crashedFile)
      const cells = { a: "1", b: "4" }
      // No process is left that knows whether a sync has failed, so the last commits might be lost.
      const after = yield* opened(crashedFile)
      assert.strictEqual(Version.epochOf(after.version), Version.epochOf(lastVersion) + 1)
      assert.isAbove(after.version, lastVersion)
      assert.deepStrictEqual(after.cells, cells)
      assert.deepStrictEqual(yield* opened(crashedFile), after)
      // The store was closed, so everything is synced.
      assert.deepStrictEqual(yield* opened(file), { version: lastVersion, cells })
    })
  )

  inDirectory("survive a crash in the highest possible epoch, and change streams report a Gap", (file) =>
    Effect.gen(function* () {
      const version = Version.make(Version.maxEpoch, 0)
      new Database({ path: file, journal: "wal", pageBytes: 4096, version }).close()
      const crashedFile = `${file}.died`
      const lastVersion = yield* crash(file, crashedFile)
      const after = yield* opened(crashedFile)
      assert.isAbove(after.version, lastVersion)
      assert.deepStrictEqual(after.cells, { a: "1", b: "4" })
      assert.deepStrictEqual(yield* opened(crashedFile), after)
      const change = yield* Effect.scoped(
        Effect.flatMap(FileBackend.make({ path: crashedFile }), ({ changes }) =>
          Stream.runHead(changes({ from: lastVersion, values: false }))
        )
      )
      assert.strictEqual(Option.getOrThrow(change)._tag, "Gap")
    })
  )

  inDirectory("skip the sync only if all requests are relaxed, and the file is already marked as unsynced", (file) =>
    Effect.sync(() => {
      const begun: Array<boolean> = []
      const open = (journal: "wal" | "rollback") => {
        const database = new Database({ path: file, journal, pageBytes: 4096, version: Version.none })
        const begin = database.beginImmediate.bind(database)
        database.beginImmediate = (isRelaxed = false) => {
          begun.push(isRelaxed)
          begin(isRelaxed)
        }
        const limits = MachineLimits.make({})
        return new FileStore(database, { limits, cacheBytes: 1e6, maxLogBytes: 1e6, flushCells: 100 })
      }
      // The client only creates requests here.
      const { request } = client(undefined as never)
      const relaxed = () => request(set("a", "1"), "relaxed")
      const durable = () => request(set("b", "1"))
      const check = () => ({ ...request([]), id: undefined })
      const store = open("wal")
      store.commit([[relaxed()]])
      assert.deepStrictEqual(begun.splice(0), [false], "the file does not record unsynced commits yet")
      store.commit([[relaxed()]])
      store.commit([[relaxed(), check()], [relaxed()]])
      assert.deepStrictEqual(begun.splice(0), [true, true])
      store.commit([[relaxed(), durable()]])
      store.commit([[relaxed()], [durable()]])
      store.commit([[relaxed(), sealRequest(request([]).id!, store.versionWatermark)]])
      assert.deepStrictEqual(begun.splice(0), [false, false, false])
      store.close()
      begun.length = 0
      const other = open("rollback")
      other.commit([[relaxed()]])
      other.commit([[relaxed()]])
      assert.deepStrictEqual(begun.splice(0), [false, false])
      other.database.close()
    })
  )

  inDirectory("are recovered by salvage from a crashed or corrupted store", (file) =>
    Effect.gen(function* () {
      yield* using(file, (backend) => client(backend).commit([...set("k0", "a"), ...set("k1", "a"), ...set("k2", "a")]))
      const crashedFile = `${file}.died`
      const texts = yield* using(file, (backend) =>
        Effect.gen(function* () {
          const { commit } = client(backend)
          yield* commit([{ _tag: "Delete", key: "k0" }], "relaxed")
          for (let i = 0; i < 8; i++) yield* commit(set("k1", `new${i}`.padEnd(1500)), "relaxed")
          for (const side of ["", "-wal"]) fs.copyFileSync(file + side, crashedFile + side)
          return yield* contents(backend)
        })
      )
      salvage(crashedFile, `${file}.1`, ".part")
      assert.deepStrictEqual(yield* using(`${file}.1`, contents), texts)
      // The log's page with one of the values loses its header. A closed store has the last value elsewhere, too.
      const saved = (from: string, lost: string) =>
        Effect.gen(function* () {
          const to = `${from}.${lost}`
          const corrupted = new DatabaseSync(from)
          corrupted.exec(`VACUUM INTO '${to}'`)
          corrupted.close()
          const bytes = fs.readFileSync(to)
          const page = bytes.lastIndexOf(lost) & ~4095
          fs.writeFileSync(to, bytes.fill(0, page, page + 12))
          salvage(to, `${to}.saved`, ".part")
          const { k1, ...others } = yield* using(`${to}.saved`, contents)
          assert.hasAllKeys(others, ["k2"])
          return Number(k1!.slice(3))
        })
      assert.strictEqual(yield* saved(crashedFile, "new3"), 7)
      assert.isAtLeast(yield* saved(crashedFile, "new7"), 3)
      assert.strictEqual(yield* saved(file, "new7"), 7)
    })
  )
})

describe("a cached empty range", () => {
  inDirectory("is dropped after a flush by this process or another one", (file) =>
    Effect.scoped(
      Effect.gen(function* () {
        const range = { start: "m", end: "n" }
        const one = yield* FileBackend.make({ path: file, flushCells: 3 })
        const two = yield* FileBackend.make({ path: file, flushCells: 3 })
        const keys = (backend: typeof one) =>
          Effect.map(backend.read({ keys: [], ranges: [range] }), ({ ranges }) => ranges[0]!.map(({ key }) => key))
        for (const writer of [one, two]) {
          for (let i = 0; i < 12; i++) {
            const before = yield* keys(one)
            assert.deepStrictEqual(yield* keys(two), before)
            const { commit } = client(writer)
            yield* commit([...set(`m${i}`, "x"), ...set(`a${i}`, "x"), ...set(`z${i}`, "x")])
            const after = [...before, `m${i}`].sort()
            assert.deepStrictEqual(yield* keys(one), after)
            assert.deepStrictEqual(yield* keys(two), after)
          }
          yield* client(writer).commit([{ _tag: "DeleteRange", start: "a", end: "zz" }])
          assert.deepStrictEqual([yield* keys(one), yield* keys(two)], [[], []])
        }
      })
    )
  )
})
