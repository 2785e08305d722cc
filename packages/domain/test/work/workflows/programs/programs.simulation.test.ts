/**
 * Random workflow programs (`Program.ts`) must satisfy the invariants in `laws.ts` under kills, outages, interrupts,
 * resumes, expiry, removals, deploys and rollbacks. The default run has 45 seeds, `WEFT_SCALE=full` 20,000.
 * `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { assert, it } from "vitest"
import { chooseSeed } from "../../../../testing/Prng.ts"
import { isFullScale } from "../../../../testing/scale.ts"
import { scenariosOf } from "./generate.ts"
import { describeFault, judge } from "./judge.ts"
import { simulate, situations } from "./simulate.ts"

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 20_000 : 45))
const first = chooseSeed()
/**
 * Seeds that have found bugs. 1701: after a resume, each replay restarted a child and interrupted it. 3103: broken code
 * decides a race. 293026612: an outage cuts off a step before it asks for its signal. 6251: data comes for a step while
 * an interrupt waits for another. 12110, 12874: a resume repeated a failure inside a race that had a winner. 15939: a
 * compensation around the start of a child has undone its steps. 123: a step with a compensation is cut off while it
 * waits for a signal. 729, 913: a forced interrupt, or a kill after a short sleep, leaves no trace of a child's step.
 * 1000095: after a rollback, a step that the newer code had not reached ran during compensation. 8300492: a parent gets the
 * refusal of its interrupted child.
 */
const knownSeeds =
  process.env["WEFT_HISTORIES"] === undefined
    ? [1701, 3103, 293026612, 6251, 12110, 12874, 15939, 123, 729, 913, 1000095, 8300492]
    : []

it(`the random programs of ${count} seeds satisfy all invariants`, { timeout: 7_200_000 }, async () => {
  for (const seed of [...knownSeeds, ...Array.from({ length: count }, (_, i) => first + i)])
    for (const scenario of scenariosOf(seed)) {
      const [fault] = await judge(scenario)
      const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run programs.simulation`
      if (fault !== undefined) assert.fail(`${replay}\n${await describeFault(scenario, fault)}`)
    }
  situations.assertAllReached()
})

it("a seed gives the same events each time", async () => {
  for (let seed = first; seed < first + Math.min(count, 5); seed++)
    for (const scenario of scenariosOf(seed))
      assert.deepStrictEqual(await simulate(scenario), await simulate(scenario), `WEFT_SEED=${seed}`)
})
