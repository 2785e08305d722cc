/**
 * Random lock operations of four processes on one file, killed and paused beyond their lease. By default it runs 300
 * histories (random sequences of lock operations). `WEFT_SCALE=full` runs 100,000, half of them with clocks shifted by
 * Debian's `libfaketime`.
 */
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import { memoryDirectory } from "../support.ts"
import { chaos, hasFaketime } from "./chaos.ts"
import { describeUnless } from "../../services/describeUnless.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 5)
const size = isFullScale ? { histories: 50_000, kills: 60, pauses: 60 } : { histories: 150, kills: 1, pauses: 1 }

describe(`tree locks of 4 processes on a file, ${size.kills} killed and ${size.pauses} paused beyond their lease`, () => {
  for (const skewed of [false, true]) {
    const title = `${size.histories} histories${skewed ? " with wall clocks shifted by faketime" : ""}`
    const lacking = skewed && !hasFaketime ? "libfaketime is not installed" : undefined
    describeUnless(lacking, title, () =>
      it.live(
        "violate no invariant of locks",
        () =>
          Effect.scoped(
            Effect.gen(function* () {
              const file = path.join(yield* memoryDirectory, "desk.weft")
              const report = yield* Effect.promise(() =>
                chaos({
                  ...size,
                  file,
                  seed: seed + Number(skewed),
                  processes: 4,
                  fibers: 6,
                  leaseMillis: 1500,
                  skewed
                })
              )
              const replay = `npm run chaos -- locks --seed ${seed + Number(skewed)} --histories ${size.histories} --kills ${size.kills} --pauses ${size.pauses} --fibers 6 --lease 1500${skewed ? " --skewed" : ""}`
              console.log(`${JSON.stringify(report)}\nreplay: ${replay}`)
              assert.deepStrictEqual(report.wrong, [], replay)
              assert.isAtLeast(report.histories, size.histories)
              assert.strictEqual(report.kills, size.kills)
              assert.isAtLeast(report.pauses, size.pauses)
              // The faults hit processes that were in the middle of something.
              assert.isAtLeast(report.deadGone, size.kills)
              assert.isAtLeast(report.tally.lostWaiting + report.tally.lostHolding, size.pauses)
              assert.isAbove(report.handovers, size.histories / 2)
              if (skewed) assert.isAtLeast(report.skewed, 1)
            })
          ),
        3_600_000
      )
    )
  }
})
