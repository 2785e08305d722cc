/**
 * Tests `Presence`, which tracks the processes that have a file store open. Each keeps a file in the store's `-open`
 * directory.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { Worker } from "node:worker_threads"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { isInUse, Presence } from "../../src/internal/file/Presence.ts"
import { inDirectory, using } from "./inDirectory.ts"
import { until } from "../services/kit.ts"
import { contents, memoryDirectory } from "./support.ts"

describe("a process with the store open", () => {
  it.live("registers again after a pause in which another process presumed it dead", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "desk.weft")
        const presence = new Presence(file, "wal", 1)
        // The other process deletes the file, and the directory when it closes the store.
        fs.rmSync(`${file}-open`, { recursive: true })
        while (!isInUse(file)) yield* Effect.sleep(1)
        presence.leave()
      })
    )
  )

  // Without `/proc`, a thread counts until its file has become old.
  it.live.runIf(fs.existsSync("/proc/thread-self"))(
    "no longer counts as present once its worker thread is terminated",
    () =>
      Effect.scoped(
        Effect.gen(function* () {
          const file = path.join(yield* memoryDirectory, "desk.weft")
          const module = new URL("../../src/internal/file/Presence.ts", import.meta.url).href
          const script = `import("${module}").then(({ Presence }) => {
          new Presence(${JSON.stringify(file)}, "wal")
          const { parentPort } = require("node:worker_threads")
          // The thread ends by itself unless it listens.
          parentPort.on("message", () => {}).postMessage("open")
        })`
          const worker = new Worker(script, { eval: true })
          yield* Effect.promise(() => new Promise((go, fail) => worker.once("error", fail).once("message", go)))
          assert.isTrue(isInUse(file))
          yield* Effect.promise(() => worker.terminate())
          yield* Effect.promise(() =>
            until("the end of the thread", async () => (isInUse(file) ? undefined : true), 10)
          )
        })
      )
  )

  inDirectory("gives the sidecar files the store's permissions, so other users can write", (file) =>
    Effect.gen(function* () {
      yield* using(file, contents)
      fs.chmodSync(file, 0o660)
      const modes = yield* using(file, () =>
        Effect.sync(() => ["-wake", "-lease", "-open"].map((end) => fs.statSync(file + end).mode & 0o777))
      )
      assert.deepStrictEqual(modes, [0o660, 0o660, 0o770])
    })
  )

  it.effect("isInUse reports the journal mode with which a process has the store open", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "desk.weft")
        const presence = new Presence(file, "rollback")
        assert.deepEqual([isInUse(file), isInUse(file, "rollback"), isInUse(file, "wal")], [true, true, false])
        presence.leave()
        assert.isFalse(isInUse(file))
      })
    )
  )
})
