/** A process that waits for a change of a file store stays alive only while it waits. */
import { spawn } from "node:child_process"
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { Store } from "@weft/domain/Store"
import * as Cells from "@weft/domain/testing/internal/Cells"
import { hangMillis } from "@weft/domain/test/timeouts"
import * as FileBackend from "../../../src/FileBackend.ts"
import { memoryDirectory } from "../support.ts"

const workerFile = path.join(import.meta.dirname, "waitWorker.ts")
const idleFile = path.join(import.meta.dirname, "idleWorker.ts")

/** How a process that has nothing left to do ends: its code, or the signal that had to end it. */
const endOf = (args: ReadonlyArray<string>): Effect.Effect<string> =>
  Effect.callback((resume) => {
    const child = spawn(process.execPath, [idleFile, ...args], {
      stdio: ["ignore", "pipe", "inherit"],
      timeout: hangMillis
    })
    let said = ""
    child.stdout.on("data", (data) => (said += String(data)))
    child.once("close", (code, signal) => resume(Effect.succeed(`${said.trim()} ${code ?? signal}`)))
    return Effect.sync(() => child.kill("SIGKILL"))
  })

describe("a process with an open store", () => {
  it.live("exits when nothing waits for a change, in memory", () =>
    Effect.map(endOf([]), (end) => assert.strictEqual(end, "idle 0"))
  )
  it.live("exits when nothing waits for a change, on a file", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "idle.weft")
        assert.strictEqual(yield* endOf([file]), "idle 0")
      })
    )
  )
})

describe("a process that only waits", () => {
  it.live("stays alive until the change arrives, then exits", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "desk.weft")
        const child = yield* Effect.acquireRelease(
          Effect.sync(() => spawn(process.execPath, [workerFile, file], { stdio: ["ignore", "pipe", "inherit"] })),
          (child) => Effect.sync(() => child.kill("SIGKILL"))
        )
        let said = ""
        const waits = new Promise<void>((go) =>
          child.stdout.on("data", (data) => {
            said += String(data)
            if (said.includes("waits")) go()
          })
        )
        const ended = new Promise<number | null>((go) => child.once("close", go))
        yield* Effect.promise(() => Promise.race([waits, ended]))
        // Long enough for the process to exit if its wait did not keep it alive.
        yield* Effect.raceFirst(
          Effect.promise(() => ended),
          Effect.sleep(300)
        )
        assert.isNull(child.exitCode, `it ended before the change, having said ${said}`)
        yield* Effect.provide(Cells.set("k", "there"), Store.layer(FileBackend.layer({ path: file })))
        assert.strictEqual(yield* Effect.promise(() => ended), 0)
        assert.include(said, "saw there")
      })
    )
  )
})
