/**
 * Kills processes that take tuples (`chaos.ts`). Each tuple must be consumed once, and in order.
 * `npm run chaos -- tuples` runs the full size.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import { chaos } from "./chaos.ts"

const tuples = isFullScale ? 20_000 : 400
const kills = isFullScale ? 40 : 2
const seed = Number(process.env["WEFT_SEED"] ?? 1)

it.live(
  `${tuples} tuples are each consumed once, in order, although ${kills} processes are killed (replay: WEFT_SEED=${seed})`,
  () =>
    Effect.gen(function* () {
      const parent = fs.existsSync("/dev/shm") ? "/dev/shm" : os.tmpdir()
      const directory = fs.mkdtempSync(path.join(parent, "weft-chaos-"))
      const report = yield* Effect.ensuring(
        chaos({ directory, tuples, kills, seed }),
        Effect.sync(() => fs.rmSync(directory, { recursive: true, force: true }))
      )
      console.log(JSON.stringify(report))
      assert.deepStrictEqual(report.wrong, [])
      assert.strictEqual(report.kills, kills)
      assert.strictEqual(report.inDiaries + report.inLedger + report.withTheDead, tuples)
      assert.strictEqual(report.audit.out, tuples)
      assert.isAbove(report.cancelled, 0)
      assert.isAbove(report.leasesDropped, 0)
      assert.isAbove(report.audit.handedOver, 0)
      assert.isAbove(report.audit.takenAtOnce, 0)
      assert.isAbove(report.audit.requeue, 0)
    }),
  isFullScale ? 3_600_000 : 240_000
)
