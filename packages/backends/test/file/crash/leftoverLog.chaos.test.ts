/**
 * Opening a file store rewrites and syncs the write-ahead log that a crash has left, before it checkpoints that log.
 * After a failed sync, the log may be in the page cache only.
 */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as FileBackend from "../../../src/FileBackend.ts"
import { workerArguments } from "../faults/faults.ts"
import { client, contents, directory } from "../support.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { withoutStrace } from "../../services/kit.ts"

describeUnless(withoutStrace(), "a leftover write-ahead log", () => {
  it.live("is synced before the checkpoint", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const dir = yield* directory
        const [alive, left] = [path.join(dir, "alive.weft"), path.join(dir, "left.weft")]
        yield* Effect.scoped(
          Effect.gen(function* () {
            const backend = yield* FileBackend.make({ path: alive })
            for (let i = 0; i < 20; i++) yield* client(backend).set(`k${i}`, "x".repeat(500))
            // The files as a crash would leave them.
            for (const side of ["", "-wal"]) fs.copyFileSync(alive + side, left + side)
          })
        )
        const bytes = fs.statSync(`${left}-wal`).size
        assert.isAbove(bytes, 20 * 4096)
        const log = path.join(dir, "strace.log")
        const trace = ["-f", "-y", "-qq", "-e", "trace=pwrite64,fsync", "-e", "signal=none", "-o", log]
        const run = spawnSync("strace", [...trace, ...workerArguments(left, "wal", 0)], { encoding: "utf8" })
        assert.strictEqual(run.status, 0, run.stderr)
        const calls = fs.readFileSync(log, "utf8").split("\n")
        const checkpointAt = calls.findIndex((call) => call.includes(`pwrite64(`) && call.includes(`${left}>`))
        assert.isAbove(checkpointAt, 0, "the log was not checkpointed")
        const before = calls.slice(0, checkpointAt).filter((call) => call.includes(`${left}-wal>`))
        const written = before.filter((call) => call.includes("pwrite64("))
        // The removal of the dirty flag comes first, and makes the log longer.
        const [, length] = /, 0\) += (\d+)$/.exec(written.at(-1)!) ?? []
        assert.isAtLeast(Number(length), bytes)
        assert.include(before.slice(before.indexOf(written.at(-1)!)).join(), "fsync(")
        const found = yield* Effect.scoped(Effect.flatMap(FileBackend.make({ path: left }), contents))
        assert.strictEqual(Object.keys(found).length, 20)
      })
    )
  )
})
