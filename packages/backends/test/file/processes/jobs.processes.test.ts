/**
 * Jobs survive what happens to real programs: processes that are killed, an outage of the service that the handlers call,
 * and a deployment of an older version in between. Each result is recorded exactly once, and no job is dead. By default
 * it runs 400 jobs with 4 kills, `WEFT_SCALE=full` 100,000 jobs with 40 kills and an outage of 10 seconds.
 */
import { fork, type ChildProcess } from "node:child_process"
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { Store } from "@weft/domain/Store"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import * as Tx from "@weft/domain/Tx"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../../src/FileBackend.ts"
import { memoryDirectory } from "../support.ts"
import { isUp, orders, results } from "./jobWorker.ts"

const seed = chooseSeed()
const [count, kills, outage] = isFullScale ? ([100_000, 40, "10 seconds"] as const) : ([400, 4, "1 second"] as const)
const workers = 4
const replay = `replay: WEFT_SEED=${seed}${isFullScale ? " WEFT_SCALE=full" : ""} npx vitest run packages/backends/test/file/processes/jobs.processes.test.ts`

const start = (file: string, version: "older" | "newer"): ChildProcess =>
  fork(path.join(import.meta.dirname, "jobWorker.ts"), [file, version], {
    stdio: ["ignore", "ignore", "inherit", "ipc"]
  })

/** Waits until this many results are recorded. */
const recorded = (least: number) => Tx.transact(Effect.flatMap(results.size, (size) => Tx.check(size >= least)))

describe("jobs on one file", () => {
  it.live(
    `${count} jobs on ${workers} processes complete once despite ${kills} kills, an outage and a downgrade`,
    () =>
      Effect.gen(function* () {
        const random = new Prng(seed)
        const file = path.join(yield* memoryDirectory, "jobs.weft")
        const running: Array<ChildProcess> = []
        yield* Effect.addFinalizer(() => Effect.sync(() => running.forEach((child) => child.kill("SIGKILL"))))
        const program = Effect.gen(function* () {
          const ids = Array.from({ length: count }, (_, id) => id)
          for (let from = 0; from < count; from += 500) {
            const add = (id: number) => orders.add(id % 2 === 0 ? { id } : { id, note: "new" }, { priority: id % 3 })
            yield* Tx.transact(Effect.forEach(ids.slice(from, from + 500), add, { discard: true }))
          }
          for (let i = 0; i < workers; i++) running.push(start(file, "newer"))
          for (let kill = 1; kill <= kills; kill++) {
            yield* recorded(Math.floor((count / 2) * (kill / kills)))
            const one = random.below(workers)
            running[one]!.kill("SIGKILL")
            // In the middle, an older version is deployed, and then the newer one again.
            running[one] = start(file, kill > kills / 3 && kill <= (2 * kills) / 3 ? "older" : "newer")
            if (kill !== Math.ceil(kills / 2)) continue
            yield* isUp.set(false)
            yield* Effect.sleep(outage)
            yield* isUp.set(true)
          }
          for (const [i, child] of running.entries()) {
            if (!child.spawnargs.includes("older")) continue
            child.kill("SIGKILL")
            running[i] = start(file, "newer")
          }
          yield* recorded(count)
          const wrong = (yield* results.entries()).filter(([, times]) => times !== 1)
          assert.deepStrictEqual(wrong.slice(0, 10), [], `results that were not recorded once; ${replay}`)
          assert.deepStrictEqual(
            yield* orders.counts,
            { waiting: 0, delayed: 0, blocked: 0, active: 0, completed: 0, dead: 0, cancelled: 0 },
            replay
          )
        })
        yield* Effect.provide(program, Store.layer(FileBackend.layer({ path: file })))
      }).pipe(Effect.scoped),
    3_600_000
  )
})
