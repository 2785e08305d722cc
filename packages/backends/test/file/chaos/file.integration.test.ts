/**
 * Kills processes that write to one file. No acknowledged transaction may be lost or applied twice (`chaos.ts`).
 * `npm run chaos -- file` is the full size.
 */
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import { directory } from "../support.ts"
import { chaos } from "./chaos.ts"

// The writers use all cores while each new process starts, so the default run has few writers and few kills.
const [kills, processes] = isFullScale ? [250, 4] : [4, 2]
// `crash.chaos.test.ts` simulates power cuts in both of SQLite's journal modes.
const journals = isFullScale ? (["wal", "rollback"] as const) : (["wal"] as const)

describe("kill -9 of processes that write", () => {
  for (const journal of journals) {
    it.live(
      `${kills} kills of ${processes} processes lose and duplicate no transaction: ${journal}`,
      () =>
        Effect.scoped(
          Effect.gen(function* () {
            const file = path.join(yield* directory, "desk.weft")
            const report = yield* Effect.promise(() => chaos({ file, journal, kills, processes, seed: 11 }))
            console.log(journal, JSON.stringify(report))
            assert.deepStrictEqual(report.wrong, [])
            assert.strictEqual(report.kills, kills)
            assert.isAbove(report.acknowledged, kills)
          })
        ),
      900_000
    )
  }
})
