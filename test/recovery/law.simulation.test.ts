/**
 * After a burst, a pause of the store or the death of a holder, the backlog drains and the times return to normal, while
 * requests keep arriving at half of the rate that Weft can bear. Callers in a loop can't show that: they stop arriving in a jam.
 */
import { Array } from "effect"
import { afterAll, expect, it } from "vitest"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Situations } from "../../packages/domain/testing/Situations.ts"
import { type Plan, planOf, timesOf } from "./plan.ts"
import { play } from "./play.ts"
import { concurrency, table } from "./table.ts"

const firstSeed = chooseSeed()
const histories = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 300 : 10))

const situations = new Situations([
  "a process dies with a turn",
  "a process dies with a priority",
  "a backlog with turns",
  "a backlog without turns",
  "a backlog in 2 processes",
  "a backlog in 64 processes",
  "a backlog of slow bodies",
  "a backlog beside slow bodies on another key"
])
let played = 0

const expectRecovery = async (plan: Plan) => {
  const { normal, recoveredAt } = timesOf(plan)
  const { dead, outcomes } = await play(plan)
  const alive = outcomes.filter(({ process }) => process !== dead?.process)

  if (dead !== undefined) situations.note(`a process dies with a ${dead.holds}`)
  if (alive.some(({ at, endedAt }) => endedAt - at > normal)) {
    situations.note(plan.hasTurns ? "a backlog with turns" : "a backlog without turns")
    situations.note("a backlog in 2 processes", plan.processes === 2)
    situations.note("a backlog in 64 processes", plan.processes === 64)
    situations.note("a backlog of slow bodies", plan.body === "slow")
    situations.note("a backlog beside slow bodies on another key", plan.hasSlowNeighbours)
  }

  expect(alive.flatMap(({ failure }) => failure ?? [])).toEqual([])
  const numbers = outcomes.flatMap(({ number }) => number ?? [])
  expect(new Set(numbers).size, "distinct numbers").toBe(numbers.length)
  // What a dead consumer has taken returns only after the lease of its session.
  const taken = dead !== undefined && "consume" in table[plan.row] ? concurrency : 0
  const late = alive.filter(({ at, endedAt }) => endedAt > Math.max(at, recoveredAt) + normal)
  expect(late.length, `late requests of ${alive.length}, in ${JSON.stringify(plan)}`).toBeLessThanOrEqual(taken)
}

for (const plan of Array.makeBy(histories, (i) => planOf(firstSeed + i)))
  it(`${plan.row}, after a ${plan.disturbance} (replay: WEFT_SEED=${plan.seed} WEFT_HISTORIES=1)`, async () => {
    await expectRecovery(plan)
    played++
  })

afterAll(() => {
  if (played === histories) situations.assertAllReached()
})

const usual = { seed: firstSeed, processes: 8, hasTurns: true, body: "fast", hasSlowNeighbours: false } as const

// These have the highest rates, at which a jam feeds itself most easily.
it.for<Plan>([
  { ...usual, row: "one key", disturbance: "pause" },
  { ...usual, row: "the first free seat", disturbance: "burst" }
])("$row in eight processes, after a $disturbance", expectRecovery)
