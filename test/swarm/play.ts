/** Runs a swarm plan, in simulation or on a real store, and checks its history. */
import { check } from "./check/check.ts"
import type { Failure, History } from "./check/History.ts"
import { setConstants } from "./constants.ts"
import { kindsOf, type Plan } from "./plan/Plan.ts"
import { forRealStore, runOnStore } from "./run/real.ts"
import { runSimulated } from "./run/simulated.ts"

export interface Played {
  readonly plan: Plan
  readonly history: History
  readonly failure: Failure | undefined
}

/** By how much a process may be wrong about the store's time. */
const clockErrorMillis = { simulated: 2, real: 20 }

/** With URLs, the plan runs on their store. */
export const play = async (given: Plan, urls?: ReadonlyArray<string>): Promise<Played> => {
  const plan = urls === undefined ? given : forRealStore(given)
  setConstants(new Map(plan.constants))
  const history = await (urls === undefined ? runSimulated(plan) : runOnStore(plan, urls))
  for (const name of kindsOf(plan)) history.situations.add(`kind ${name}`)
  history.situations.add(`keys ${plan.schemas.key}`).add(`values ${plan.schemas.value}`)
  return { plan, history, failure: check(plan, history, clockErrorMillis[urls === undefined ? "simulated" : "real"]) }
}
