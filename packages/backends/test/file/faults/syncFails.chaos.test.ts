/**
 * `strace` makes a sync of the file store fail after relaxed (unsynced) commits. These commits may then be lost
 * although the machine kept running. Their versions must not be used again. Every process that has the file open must
 * stop, and no checkpoint may run before the log is recovered.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as Version from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../../src/FileBackend.ts"
import { Database } from "../../../src/internal/file/Database.ts"
import { client, memoryDirectory, opened, value } from "../support.ts"
import { runProgram } from "./faults.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { withoutStrace } from "../../services/kit.ts"

const worker = path.join(import.meta.dirname, "syncWorker.ts")

const trace = (file: string, end: "die" | "close", inject: ReadonlyArray<string>) =>
  Effect.promise(() =>
    runProgram("strace", [
      "-f",
      "-qq",
      "-P",
      `${file}-wal`,
      "-e",
      "trace=fsync,fdatasync",
      "-e",
      "signal=none",
      ...inject,
      process.execPath,
      "--no-warnings",
      worker,
      file,
      end
    ])
  )

const numberOf = (lines: ReadonlyArray<string>, word: string): number =>
  Number(lines.find((line) => line.startsWith(`${word} `))!.slice(word.length))

/** Counts the syncs of a run without faults, to find the one of the last commit. */
const countSyncs = (file: string) =>
  Effect.map(trace(file, "die", []), ({ lines, stderr }) => {
    assert.strictEqual(lines.at(-1), "last Success", stderr)
    const count = (call: string) => stderr.split("\n").filter((line) => line.includes(`${call}(`)).length
    return count("fsync") > 0 ? { call: "fsync", at: count("fsync") } : { call: "fdatasync", at: count("fdatasync") }
  })

/** Runs the worker so that the sync of its last commit fails. */
const runWithFailedSync = (
  file: string,
  end: "die" | "close",
  { at, call }: { readonly call: string; readonly at: number }
) =>
  Effect.gen(function* () {
    const output = yield* trace(file, end, ["-e", `inject=${call}:error=EIO:when=${at}`])
    assert.strictEqual(output.lines.at(-1), "last CommitUnknown", output.stderr)
    assert.strictEqual(output.injected, 1)
    return { synced: numberOf(output.lines, "synced"), version: numberOf(output.lines, "told") }
  })

const syncTest = (name: string, body: (directory: string, file: string) => Effect.Effect<void, unknown>) =>
  it.live(
    name,
    () =>
      Effect.scoped(Effect.flatMap(memoryDirectory, (directory) => body(directory, path.join(directory, "desk.weft")))),
    300_000
  )

describeUnless(withoutStrace(), "a failed sync", () => {
  syncTest("may lose relaxed commits, but never reuses their versions", (directory) =>
    Effect.gen(function* () {
      const last = yield* countSyncs(path.join(directory, "quiet.weft"))
      for (const end of ["die", "close"] as const) {
        const file = path.join(directory, `${end}.weft`)
        const { synced, version } = yield* runWithFailedSync(file, end, last)
        const length = fs.statSync(`${file}-wal`).size
        assert.isAbove(length, synced, "the log was changed")
        // Simulates that the system has dropped the pages that it could not write.
        fs.truncateSync(`${file}-wal`, synced)
        fs.truncateSync(`${file}-wal`, length)
        const after = yield* opened(file)
        assert.deepStrictEqual(after.cells, { a: "1", b: "0" })
        assert.isAbove(after.version, version)
        assert.strictEqual(Version.epochOf(after.version), Version.epochOf(version) + 1)
        assert.deepStrictEqual(yield* opened(file), after)
      }
    })
  )

  syncTest("stops the store in all processes, and none can open it until all have closed it", (directory, file) =>
    Effect.gen(function* () {
      const version = yield* Effect.scoped(
        Effect.gen(function* () {
          const openAndWrite = (path: string) =>
            Effect.gen(function* () {
              const backend = yield* FileBackend.make({ path })
              const { commit } = client(backend)
              const write = (text: string) => commit([{ _tag: "Set", key: "d", value: value(text) }], "relaxed")
              yield* write("1")
              return { backend, write }
            })
          const quiet = path.join(directory, "quiet.weft")
          yield* openAndWrite(quiet)
          const last = yield* countSyncs(quiet)
          const { backend, write } = yield* openAndWrite(file)
          const { version } = yield* runWithFailedSync(file, "close", last)
          const refused = yield* Effect.flip(write("2"))
          assert.match(refused.message, /sync of the file failed in another process/)
          const read = yield* Effect.exit(backend.read({ keys: ["d"], ranges: [] }))
          assert.strictEqual(read._tag, "Failure")
          assert.throws(
            () => new Database({ path: file, journal: "wal", pageBytes: 4096, version: Version.none }),
            /all processes that have the file open must close it first/
          )
          return version
        })
      )
      assert.isAbove(fs.statSync(`${file}-wal`).size, 0, "the log was changed")
      const after = yield* opened(file)
      // The last commit of the worker is unknown. It is in the log and may take effect.
      assert.deepStrictEqual({ ...after.cells, c: "1" }, { a: "1", b: "4", c: "1", d: "1" })
      assert.isAbove(after.version, version)
      assert.deepStrictEqual(yield* opened(file), after)
    })
  )
})
