/**
 * A differential test: random calls have the same results, data and changes in batches as alone, also after lost
 * replies and a failover. No call is overtaken, an interrupted take loses and doubles no item, and batches take at most
 * twice as long, plus a few round trips. `plan.ts` draws the calls, and what makes a batch fail.
 * The short form plays 30 plans, `WEFT_SCALE=full` 500. `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { expect, it } from "vitest"
import { checksCoverage, replayVariables } from "@weft/domain/test/luck"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { sharingOf } from "../../../src/collections/batches/batches.ts"
import { planOf } from "../../../src/collections/plan.ts"
import { callsOfEveryKind, everyKind } from "./everyKind.ts"
import { drawPlan } from "./plan.ts"
import { play } from "./play.ts"

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 500 : 30))
const first = chooseSeed()

/** The fixed seeds would prove less than they seem to without one of these errors. */
const mustOccur = ["Denied", "InvalidInput", "LimitExceeded", "LockError", "NotUnique", "Overloaded"]

/** Only workers and the client itself make these calls, under a lease or a lock. Other simulations have them. */
const ofWorkers =
  /\.(requeue|end|receive|release|done|record|failed|complete|progress|postpone|recheck|check|\w*heckpoint|noteDeaths)$/

it("plans draw from each operation of a collection that can share a request", () => {
  const kindOf = (tag: string) => tag.replace("fixed ", "").replace(/^(ring|spare)/, "queue")
  const all = planOf(everyKind).members.flatMap(([tag, member]) =>
    Object.entries(member.table).flatMap(([name, it]) => (sharingOf(member, it) ? kindOf(`${tag}.${name}`) : []))
  )
  const drawn = callsOfEveryKind.flat().map(({ tag }) => kindOf(tag))
  expect(new Set(drawn)).toEqual(new Set(all.filter((tag) => !ofWorkers.test(tag))))
})

it(`calls have the same outcomes in batches as alone, in ${count} plans`, { timeout: count * 20_000 }, async () => {
  const outcomes = new Set<unknown>()
  let withBatches = 0
  for (let seed = first; seed < first + count; seed++) {
    const plan = drawPlan(seed)
    const played = await play(plan)
    for (const outcome of played.outcomes) outcomes.add(outcome)
    if (played.batches > 0) withBatches++
    const replay = `${replayVariables(seed)} WEFT_HISTORIES=1 npx vitest run sameAsAlone`
    expect.soft(played.violations.slice(0, 5), `${JSON.stringify(plan.setting)}\nreplay: ${replay}`).toEqual([])
    if ((seed - first) % 100 === 99) console.log(`${seed - first + 1} of ${count} plans`)
  }
  if (!checksCoverage || count < 30) return
  expect(mustOccur.filter((error) => !outcomes.has(error))).toEqual([])
  expect(withBatches).toBeGreaterThan(0.8 * count)
})
