/**
 * A job that imports rows with checkpoints is killed again and again. It must store each row once, and must not become
 * a dead job. The default run has 4,000 rows and 3 kills, `WEFT_SCALE=full` 1,000,000 rows and 30 kills.
 */
import { type ChildProcess, fork } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../../src/FileBackend.ts"
import { memoryDirectory } from "../support.ts"
import { imports, rows } from "./importWorker.ts"

const [count, kills, rowsPerStep] = isFullScale ? [1_000_000, 30, 500] : [4_000, 3, 10]
const rowsPerKill = Math.floor(count / (kills + 1))

it.live(
  `a job imports ${count} rows with checkpoints, and stores each once despite ${kills} kills`,
  () =>
    Effect.gen(function* () {
      const file = path.join(yield* memoryDirectory, "import.weft")
      let worker: ChildProcess | undefined
      yield* Effect.addFinalizer(() => Effect.sync(() => worker?.kill("SIGKILL")))
      const replaceWorker = (stopAtRow: number) => {
        worker?.kill("SIGKILL")
        worker = fork(path.join(import.meta.dirname, "importWorker.ts"), [file, `${stopAtRow}`], {
          stdio: ["ignore", "ignore", "inherit", "ipc"]
        })
      }
      const program = Effect.gen(function* () {
        const id = yield* imports.add({ count, rowsPerStep })
        for (let kill = 1; kill <= kills; kill++) {
          // The worker stops short of the next kill point, so that the import never outruns the kills.
          replaceWorker((kill + 0.9) * rowsPerKill)
          yield* Tx.transact(Effect.flatMap(rows.size, (size) => Tx.check(size >= kill * rowsPerKill)))
        }
        replaceWorker(count)
        assert.isAtLeast(yield* imports.awaitResult(id), kills + 1, "the job's result is its number of attempts")
        assert.strictEqual(yield* rows.size, count)
        for (let start = 0; start < count; start += 2_000) {
          const wrong = (yield* rows.values({ from: start, until: start + 2_000 })).filter(
            (row, i) => row !== start + i
          )
          assert.deepStrictEqual(wrong, [])
        }
      })
      yield* Effect.provide(program, Store.layer(FileBackend.layer({ path: file })))
    }).pipe(Effect.scoped),
  3_600_000
)
