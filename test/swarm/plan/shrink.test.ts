/** Tests how a failed plan of the simulation is shrunk to a small one. */
import { expect, it } from "vitest"
import { drawPlan } from "./drawPlan.ts"
import { operationsOf, type Plan } from "./Plan.ts"
import { shrink } from "./shrink.ts"

const idsOf = ({ calls }: Plan) => operationsOf(calls.flatMap(({ steps }) => steps)).map(({ id }) => id)

it("shrink keeps only the racing operations, even if the smaller plan fails only with another seed", async () => {
  const plan = drawPlan(1)
  const racing = [idsOf(plan)[0]!, idsOf(plan).at(-1)!]
  const fails = async (smaller: Plan) => smaller.seed !== plan.seed && racing.every((id) => idsOf(smaller).includes(id))
  // The last argument is `isOutOfTime`.
  const smallest = await shrink(plan, fails, () => false)
  expect(idsOf(smallest)).toEqual(racing)
  expect(smallest).toMatchObject({ events: [], watchers: [], faults: [], constants: [] })
})
