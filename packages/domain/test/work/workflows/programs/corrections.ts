/**
 * Extends random workflow scenarios (`Program.ts`): the payload or the code changes after an execution has stored
 * steps. Also has the invariants for these cases.
 */
import { Prng } from "../../../../testing/Prng.ts"
import type { Event } from "./Ledger.ts"
import type { Life } from "./Life.ts"
import { allNodes, type Incident, is, isWork, nameOf, type Node, type Scenario } from "./Program.ts"

const startingWith = (kind: Node["kind"], millis: number, rest: Node): Node => {
  const last = Math.max(...allNodes(rest).map(({ id }) => id))
  return { kind: "sequence", id: last + 2, parts: [{ kind, id: last + 1, parts: [], millis }, rest] }
}

/** Uses its own random generator, so that known seeds still give the same scenarios. */
export const withCorrection = (scenario: Scenario): Scenario => {
  const random = new Prng(scenario.seed + 2).fork()
  const { halts: _, ...undoing } = scenario
  // A parent that halts would repair its children before its removal.
  if (scenario.removes) return random.chance(0.6) ? { ...undoing, corrects: true } : scenario
  if (scenario.incidents.some(({ kind }) => kind === "patch") || random.chance(0.85)) return scenario
  const patch: Incident = { kind: "patch", commits: random.between(3, 8), delay: random.between(1, 200), millis: 20 }
  if (random.chance(0.4)) {
    const program = startingWith("iterations", 1, scenario.program)
    return { ...scenario, program, incidents: [patch], hurries: true, cutsOff: true }
  }
  return {
    ...scenario,
    program: startingWith("fallback", random.pick([1, 1_200, 6_000]), scenario.program),
    incidents: [...scenario.incidents, { ...patch, isRolling: true }],
    halts: true,
    startsPatched: true
  }
}

export const corrections: Record<string, (life: Life) => Iterable<string>> = {
  *"no result and no signal belongs to another payload"(life) {
    const others = life.sofar.filter(({ start }) => start.amount !== life.start.amount)
    if (others.length === 0) return
    const results = others.flatMap((other) => other.all("does"))
    const since = Math.max(...others.map((other) => other.all("runs").at(-1)!.at))
    for (const { node } of life.visits) {
      const [result] = life.all("returns", { node })
      if (result === undefined) continue
      if (isWork(node) && results.some(({ value }) => value === result.value)) yield nameOf(node)
      const isSentAnew = life.ever("sent", { node }).some(({ at }) => at > since && at < result.at)
      if (is(node, "signal") && !isSentAnew) yield nameOf(node)
    }
  },
  *"old code does not pass a patch after a resume"(life) {
    const shipped = life.first("shipsOld")
    if (life.first("fallsBack") < shipped && shipped < life.first("shipsNew")) yield "it ships"
  }
}

/** This law applies only if steps are interrupted by graceful stops alone. */
export const replacedSteps = (events: ReadonlyArray<Event>) =>
  events
    .filter(({ what }) => what === "chargesNew")
    .filter(({ life, value }) =>
      events.some((it) => it.what === "chargesOld" && it.life === life && it.value === value)
    )
    .map(({ value }) => ({ law: "no patch replaces a step that a stop has cut off", detail: value! }))
