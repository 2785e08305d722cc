/** A job exists if and only if its row does, whatever happens to the transaction, its connection or its process. */
import { execFile } from "node:child_process"
import { assert, it } from "@effect/vitest"
import { Effect, Option } from "effect"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { onPostgres } from "../../services/onPostgres.ts"
import { type Fate, jobs, type Load } from "./rowsAndJobsWorker.ts"
import { bothLayers, makeTable, locationAt, untilAllEnded } from "./support.ts"

const count = isFullScale ? 2_000 : 80
const processes = 2

/** One in this many transactions kills its process. */
const killEvery = isFullScale ? 200 : 40

const faults: ReadonlyArray<Fate> = ["rollback", "savepoint", "terminated", "unsent", "unanswered"]

const worker = new URL("rowsAndJobsWorker.ts", import.meta.url).pathname

/** Starts processes until each transaction has begun. Returns the last reported state of each. */
const runAll = async ({ place, transactions }: Load): Promise<Map<string, string>> => {
  const states = new Map<string, string>()
  for (let left = transactions; left.length > 0; left = left.filter(([name]) => !states.has(name))) {
    const lines = await new Promise<string>((resolve, reject) => {
      execFile(process.execPath, [worker, JSON.stringify({ place, transactions: left })], (error, stdout) =>
        error === null || error.signal === "SIGKILL" ? resolve(stdout) : reject(error)
      )
    })
    for (const [, word, name] of lines.matchAll(/^(begun|committed|failed) (\d+)$/gm)) states.set(name!, word!)
  }
  return states
}

onPostgres("rows and jobs", (on) => {
  const seed = Prng.chooseSeed()
  it.live(`match after ${count} transactions, half of them with a fault (seed ${seed})`, () => {
    const place = locationAt(on.url())
    const random = Prng.make(seed)
    const fateOf = (i: number): Fate => {
      if (i % killEvery === 25) return Math.floor(i / killEvery) % 2 === 0 ? "killed" : "killedInCommit"
      return i % 4 < 2 ? "commit" : random.pick(faults)
    }
    const all = Array.from({ length: count }, (_, i) => [String(i), fateOf(i)] as const)
    return Effect.gen(function* () {
      const table = yield* makeTable(place)
      const shares = Array.from({ length: processes }, (_, p) =>
        all.slice((p * count) / processes, ((p + 1) * count) / processes)
      )
      const told = yield* Effect.promise(() =>
        Promise.all(shares.map((transactions) => runAll({ place, transactions })))
      )
      const states = new Map(told.flatMap((each) => [...each]))
      yield* untilAllEnded(on.server())
      const rows = yield* table.rows
      const added = yield* jobs.list("waiting", { limit: count })
      assert.deepStrictEqual(added.map(({ value }) => Option.getOrThrow(value)).toSorted(), rows.toSorted())
      assert.strictEqual(new Set(rows).size, rows.length)
      assert.notInclude(rows, "dropped")
      for (const [name, fate] of all) {
        if (states.get(name) !== "begun")
          assert.strictEqual(rows.includes(name), states.get(name) === "committed", name)
        if (["rollback", "terminated", "killed"].includes(fate)) assert.notInclude(rows, name)
      }
      assert.isAbove(rows.length, count / 4)
    }).pipe(Effect.provide(bothLayers(place)))
  })
})
