/**
 * Exactly-once commits of callers that are killed again and again, between a commit and its reply or before the commit.
 * Each caller (`onceWorker.ts`) logs its progress in a diary file. It restarts, asks for the outcomes of its unknown
 * commits and repeats the rejected ones. In the end every item is there once. The default run makes 2,000 commits,
 * `WEFT_SCALE=full` 50,000 with each journal.
 */
import { fork } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { Store } from "@weft/domain/Store"
import * as Cells from "@weft/domain/testing/internal/Cells"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../../src/FileBackend.ts"
import { memoryDirectory } from "../support.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 31)
const items = isFullScale ? 50_000 : 2_000
const callers = 2
const replay = `replay: WEFT_SEED=${seed}${isFullScale ? " WEFT_SCALE=full" : ""} npx vitest run ${import.meta.filename}`

const workerFile = path.join(import.meta.dirname, "onceWorker.ts")

/** Restarts one caller until it has committed its items. */
const runCaller = async (args: ReadonlyArray<string>): Promise<number> => {
  for (let runs = 1; ; runs++) {
    const child = fork(workerFile, args, { stdio: ["ignore", "ignore", "pipe", "ipc"] })
    let stderr = ""
    child.stderr!.on("data", (data) => (stderr += String(data)))
    const signal = await new Promise<NodeJS.Signals | null>((go, fail) =>
      child.once("close", (code, signal) =>
        code === 0 || signal === "SIGKILL"
          ? go(signal)
          : fail(new Error(`a caller ended with ${code ?? signal}: ${stderr.slice(-2000)}; ${replay}`))
      )
    )
    if (signal === null) return runs
  }
}

const diaryOf = (files: ReadonlyArray<string>) => {
  const lines = files.flatMap((file) => fs.readFileSync(file, "utf8").split("\n"))
  const count = (start: string): number => lines.filter((line) => line.startsWith(start)).length
  const asked = (outcome: string): number =>
    lines.filter((line) => line.startsWith("asked ") && line.endsWith(` ${outcome}`)).length
  return {
    killedBefore: count("killed before"),
    killedAfter: count("killed after"),
    heard: count("heard "),
    committed: asked("Committed"),
    rejected: asked("Rejected")
  }
}

describe("exactly once on one file", () => {
  for (const journal of ["wal", "rollback"] as const) {
    it.live(
      `${items} commits of callers that are killed before the reply: ${journal}`,
      () =>
        Effect.scoped(
          Effect.gen(function* () {
            const dir = yield* memoryDirectory
            const file = path.join(dir, "desk.weft")
            const each = items / callers
            const diaries = Array.from({ length: callers }, (_, c) => path.join(dir, `diary-${c}`))
            const runs = yield* Effect.promise(() =>
              Promise.all(
                diaries.map((diary, c) =>
                  runCaller([file, journal, c * each, (c + 1) * each, seed * 100 + c, diary].map(String))
                )
              )
            )
            const { count, log } = yield* Effect.provide(
              Effect.all({ log: Cells.log("log"), count: Cells.counter("count") }),
              Store.layer(FileBackend.layer({ path: file, journal }))
            )
            const counts = diaryOf(diaries)
            console.log(`${journal}: ${items} commits in ${runs.join(" and ")} lives: ${JSON.stringify(counts)}`)
            const times = new Map<number, number>()
            for (const item of log as ReadonlyArray<number>) times.set(item, (times.get(item) ?? 0) + 1)
            const wrong = Array.from({ length: items }, (_, item) => [item, times.get(item) ?? 0] as const)
            assert.deepStrictEqual(
              wrong.filter(([, n]) => n !== 1).slice(0, 10),
              [],
              `items and how often they are there; ${replay}`
            )
            assert.strictEqual(count, items)
            assert.strictEqual(log.length, items)
            // Responses must have been lost on both sides of the commit, or this showed nothing.
            assert.isAbove(counts.killedAfter, 1)
            assert.isAbove(counts.committed, counts.killedAfter)
            assert.strictEqual(counts.heard + counts.committed, items)
          })
        ),
      3_600_000
    )
  }
})
