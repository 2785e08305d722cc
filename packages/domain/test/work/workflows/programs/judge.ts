/** Runs a workflow scenario and returns its violations of `laws.ts`. Shrinks a failing scenario for the report. */
import { replacedSteps } from "./corrections.ts"
import { exceededLimits } from "./groups.ts"
import { type Fault, faultsOf } from "./laws.ts"
import { printEvents } from "./Ledger.ts"
import { print, type Scenario } from "./Program.ts"
import { shrink } from "./shrink.ts"
import { simulate } from "./simulate.ts"

export const judge = async (scenario: Scenario): Promise<ReadonlyArray<Fault>> => {
  const isCalm = scenario.incidents.every(({ kind }) => kind === "interrupt" || kind === "resume")
  const isPlanned = scenario.incidents.every(({ kind }) => kind !== "kill" && kind !== "outage" && kind !== "patch")
  const hasGrace =
    isPlanned &&
    (isCalm || scenario.incidents.some(({ kind }) => kind === "stop")) &&
    !scenario.incidents.some(({ change }) => change)
  const events = await simulate(scenario)
  const isUnchanged = scenario.incidents.every(({ change }) => change === undefined)
  const suspicions = isUnchanged ? events.filter(({ what }) => what === "suspects") : []
  return [
    ...suspicions.map(({ value }) => ({ law: "unchanged code and patches never look like a rename", detail: value! })),
    ...faultsOf(events, isCalm ? 600 : Infinity, hasGrace),
    ...exceededLimits(scenario, events),
    ...(scenario.cutsOff ? replacedSteps(events) : [])
  ]
}

export const describeFault = async (scenario: Scenario, { law }: Fault): Promise<string> => {
  const small = await shrink(scenario, async (it) => (await judge(it)).some((fault) => fault.law === law))
  const faults = (await judge(small)).map((it) => `Broken: ${it.law} (${it.detail})`)
  return [...faults, print(small), "", printEvents(await simulate(small))].join("\n")
}
