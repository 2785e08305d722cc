/**
 * Adds nested steps to a random workflow scenario (`Program.ts`), runs them, and checks that they keep their
 * transactions and their names.
 */
import { Effect, Schema } from "effect"
import * as ClusterSchema from "effect/cluster/ClusterSchema"
import { Activity, DurableClock, DurableDeferred } from "effect/workflow"
import type { WorkflowEngine, WorkflowInstance } from "effect/workflow/WorkflowEngine"
import type { Store } from "../../../../src/stm/store/Store.ts"
import type { Prng } from "../../../../testing/Prng.ts"
import { committed, type Event, type Fact, type Writer } from "./Ledger.ts"
import { is, nameOf, type NestedStep, type Node, type Scenario, unusedId } from "./Program.ts"

const drawSteps = (random: Prng, depth: number): ReadonlyArray<NestedStep> =>
  Array.from({ length: random.between(1, 2) }, () => ({
    isTransaction: random.chance(0.7),
    fails: random.chance(0.4),
    nested: depth > 1 && random.chance(0.3) ? drawSteps(random, depth - 1) : []
  }))

/** A slow step gets none, because it would then outlast the grace period of a stop. */
const nestIn = (random: Prng, node: Node): Node => {
  const isEligible = is(node, "step", "transaction", "data") && node.flaw === undefined && (node.millis ?? 0) < 2_000
  const parts = node.parts.map((part) => nestIn(random, part))
  return { ...node, parts, ...(isEligible && random.chance(0.4) && { nested: drawSteps(random, 2) }) }
}

export const withNestedSteps = (random: Prng, scenario: Scenario): Scenario => {
  const [program, id] = [nestIn(random, scenario.program), unusedId(scenario.program)]
  if (random.chance(0.75)) return { ...scenario, program }
  const body: Node = { kind: random.pick(["step", "transaction"]), id, parts: [] }
  const loop: Node = { kind: "loop", id: id + 1, parts: [body], wrapper: random.pick(["step", "race"]) }
  return { ...scenario, program: { kind: "sequence", id: id + 2, parts: [program, loop] } }
}

/** Runs the steps one after the other, and ignores their failures. Each transaction writes whether it must commit. */
export const runNested = (
  ledger: Writer,
  where: Omit<Fact, "what">,
  steps: ReadonlyArray<NestedStep>,
  outer = { name: `nested ${where.node}`, rollsBack: false }
): Effect.Effect<unknown, never, Store | WorkflowEngine | WorkflowInstance> =>
  Effect.forEach(steps, ({ fails, isTransaction, nested }, i) => {
    const [name, rollsBack] = [`${outer.name}.${i}`, outer.rollsBack || (isTransaction && fails)]
    const execute = Effect.gen(function* () {
      const event: Event = { ...where, what: rollsBack ? "nestedLeaks" : "nestedDoes", value: name, at: ledger.now() }
      if (isTransaction) yield* Effect.orDie(committed.add(JSON.stringify(event)))
      yield* runNested(ledger, where, nested, { name, rollsBack })
      if (fails) return yield* Effect.fail("planned")
    })
    const step = Activity.make({ name, error: Schema.String, execute })
    return Effect.ignore(step.annotate(ClusterSchema.WithTransaction, isTransaction))
  })

/** Runs `body` in two steps or races, with a suspension between them. So the replay skips its first use. */
export const loopInWrappers = <R>(node: Node, body: Effect.Effect<string, string, R>) => {
  const iteration = Effect.fnUntraced(function* (i: number) {
    const options = { name: `${nameOf(node)} ${i}`, success: Schema.String, error: Schema.String }
    if (node.wrapper === "step") return yield* Activity.make({ ...options, execute: body })
    return yield* DurableDeferred.raceAll({ ...options, effects: [body] })
  })
  const sleep = DurableClock.sleep({ name: nameOf(node), duration: 1_500 })
  return Effect.andThen(Effect.andThen(iteration(1), sleep), iteration(2))
}

export const nestingLaws = {
  *"a nested transaction counts once, or not at all if it fails"({
    events
  }: {
    readonly events: ReadonlyArray<Event>
  }) {
    const done = new Set<string>()
    for (const { attempt, value, what } of events) {
      const step = `${value} in attempt ${attempt}`
      if (what === "nestedLeaks" || (what === "nestedDoes" && done.has(step))) yield step
      if (what === "nestedDoes") done.add(step)
    }
  }
}
