/**
 * Runs a random workflow program (`Program.ts`) under `withScheduling`. All its executions are in one group, so parents
 * compete with their own children, and with a *neighbour*: a small execution of the same customer.
 */
import type { Prng } from "../../../../testing/Prng.ts"
import type { Event } from "./Ledger.ts"
import { Life } from "./Life.ts"
import { allNodes, is, type Node, type Scenario } from "./Program.ts"

export const withGroups = (random: Prng, scenario: Scenario): ReadonlyArray<Scenario> => {
  // That scenario needs an execution that stays in its worker during a sleep, which none in a group does.
  if (scenario.hasUnequalLoad) return []
  return [{ ...scenario, groupLimit: random.pick([1, 1, 2]), ...(random.chance(0.5) && { skipsBackoffs: true }) }]
}

/** Its ids are higher than those of any program, so no deploy changes it. */
const neighbourProgram: Node = {
  kind: "sequence",
  id: 10_000,
  parts: [200, 100, 200, 1_500, 200].map((millis, i) => ({
    kind: i % 2 ? "sleep" : "step",
    id: 10_001 + i,
    parts: [],
    millis
  }))
}

export const neighbourOf = (scenario: Scenario): Scenario => ({ ...scenario, seed: -1, program: neighbourProgram })

/** A run lasts at least from its first event to its last. Items and steps that wait for data outlive their run. */
const runsOf = ({ events, start }: Life) => {
  const outliving = allNodes(start.program).flatMap((node) => (is(node, "item", "data") ? node.id : []))
  const own = events.filter(
    ({ node, what }) => ["enters", "begins", "does"].includes(what) && !outliving.includes(node!)
  )
  return events
    .filter(({ what }) => what === "runs")
    .map(({ at, run }) => ({ start, run, from: at, to: own.findLast((it) => it.run === run)?.at ?? at }))
}

export const exceededLimits = (
  { groupLimit = Infinity, hurries, incidents }: Scenario,
  events: ReadonlyArray<Event>
) => {
  // A run whose short lease has ended in an outage has no permit, and finishes its step.
  if (hurries && incidents.some(({ kind }) => kind === "outage")) return []
  const runs = Life.allOf(events).flatMap(runsOf)
  return runs.flatMap(({ from, start }) => {
    // Each of the two workflows has its own groups.
    const active = runs.filter((it) => it.start.halts === start.halts && it.from <= from && from <= it.to)
    const detail = `the runs ${active.map(({ run }) => run).join(", ")}`
    return active.length > groupLimit ? [{ law: "no group exceeds its limit", detail }] : []
  })
}
