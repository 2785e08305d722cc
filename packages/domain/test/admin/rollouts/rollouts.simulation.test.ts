/**
 * Deploys generated releases of one map while requests with a time limit keep arriving: with canaries, rollbacks,
 * skipped steps, bad entries and kills (`changes.ts`). The laws:
 *
 * 1. A release works if and only if `Migrations.check` reports no error for it.
 * 2. Indexes and totals equal the data, and no acknowledged write is lost.
 * 3. No request fails in a deploy that follows the documented procedure. If a release skips the startup check
 *    (`Migrations.layerCheck`), all requests succeed again within the time of two index builds.
 *
 * A *history* is a random sequence of the scenarios in `changes.ts`. `WEFT_SEED` is the first seed, and
 * `WEFT_HISTORIES` the number of histories that begin with each scenario.
 */
import { Cause, Effect, References } from "effect"
import { it } from "vitest"
import { DMap } from "../../../src/index.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"
import { changes, longBuilds, situations } from "./changes.ts"
import { Fleet } from "./Fleet.ts"

const histories = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 50 : 1))
const names = Object.keys(changes)

const runScenarios = Effect.fnUntraced(function* (fleet: Fleet, chosen: ReadonlyArray<string>) {
  yield* fleet.begin({ era: 0, optional: [], indexes: ["amount"] })
  for (const name of chosen) {
    fleet.log.push(name)
    yield* changes[name]!(fleet)
    yield* fleet.expectService
    yield* fleet.audit
    // `true` runs the script directly on the store, without simulated limits and delays.
    if (fleet.random.chance(0.5)) yield* fleet.script(fleet.release, ({ users }) => DMap.dropUnusedIndexes(users), true)
  }
})

const runHistory = (first: string, seed: number) => {
  const random = new Prng(seed * names.length + names.indexOf(first))
  const isLarge = first in longBuilds
  const hasSmallLimits = seed % 3 !== 0
  const fleet = new Fleet(random, isLarge ? random.between(1_600, 1_800) : random.between(10, 40), hasSmallLimits)
  const further = Array.from({ length: isLarge ? 0 : random.between(0, seed % 4) }, () => random.pick(names))
  const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run rollouts.simulation -t "${first}"`
  return new Sim({ seed, idleIterations: 1 }).run(
    runScenarios(fleet, [first, ...further]).pipe(
      Effect.timeout("20 minutes"),
      Effect.scoped,
      Effect.catchCause((cause) => Effect.die(new Error([Cause.pretty(cause), ...fleet.log, replay].join("\n")))),
      Effect.provideService(References.MinimumLogLevel, "None")
    )
  )
}

for (const first of names) {
  it(`the laws hold in histories that begin with ${first}`, { timeout: 120_000 * histories }, async () => {
    const seed = chooseSeed()
    for (let i = 0; i < histories; i++) await runHistory(first, seed + i)
  })
}

it("the histories hit every coverage point in `situations`", () => situations.assertAllReached())
