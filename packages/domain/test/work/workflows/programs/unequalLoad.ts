/**
 * Extends a random workflow scenario (`Program.ts`) to check that a due run continues promptly although its worker is
 * full. The program first sleeps with a long journal, so its run stays in the only worker. A slow execution then takes
 * that worker's only slot, and a second worker starts.
 */
import { Effect } from "effect"
import { Activity, DurableClock } from "effect/workflow"
import type { Prng } from "../../../../testing/Prng.ts"
import type { Event } from "./Ledger.ts"
import { allNodes, is, nameOf, type Node, type Scenario, unusedId } from "./Program.ts"

/** A due run continues within this time. */
const maxDelayMillis = 10_000

/** The slow execution. It writes nothing into the ledger. */
export const blocker = Effect.as(Activity.make({ name: "block", execute: Effect.sleep(3 * maxDelayMillis) }), "")

export const withUnequalLoad = (random: Prng, scenario: Scenario): Scenario => {
  const id = unusedId(scenario.program)
  const poll: Node = { kind: "poll", id, parts: [], millis: random.between(3_000, 6_000) }
  return {
    ...scenario,
    program: { kind: "sequence", id: id + 1, parts: [poll, scenario.program] },
    incidents: random.chance(0.5) ? [] : scenario.incidents,
    hasUnequalLoad: true
  }
}

export const runPoll = Effect.fnUntraced(function* (node: Node) {
  const sleeps = Array.from({ length: 61 }, (_, i) => DurableClock.sleep({ name: `fill ${i}`, duration: 1 }))
  yield* Effect.all(sleeps, { concurrency: "unbounded" })
  yield* DurableClock.sleep({ name: nameOf(node), duration: node.millis! })
  yield* Activity.make({ name: nameOf(node), execute: Effect.void })
  return nameOf(node)
})

export const loadLaws = {
  *"a due run continues if any worker has a free slot"(
    { events, start }: { readonly events: ReadonlyArray<Event>; readonly start: { readonly program: Node } },
    noticeMillis: number
  ) {
    for (const poll of allNodes(start.program).filter((node) => is(node, "poll"))) {
      const own = events.filter(({ node }) => node === poll.id)
      const end = own.find(({ what }) => what === "returns")
      if (end && end.at - own[0]!.at > poll.millis! + maxDelayMillis + noticeMillis) yield nameOf(poll)
    }
  }
}
