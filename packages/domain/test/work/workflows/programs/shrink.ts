/** Shrinks a failing workflow scenario to a smaller one that still fails. */
import { is, type Node, type Scenario } from "./Program.ts"

/** Returns a copy without each of these fields that it has. */
const withoutOne = <A extends object>(self: A, ...fields: ReadonlyArray<keyof A>): ReadonlyArray<A> =>
  fields
    .filter((field) => field in self)
    .map((field) => {
      const copy = { ...self }
      delete copy[field]
      return copy
    })

function* smallerNodes(node: Node): Generator<Node> {
  const { id, parts } = node
  yield* parts
  if (!is(node, "step", "fail")) for (const kind of ["step", "fail"] as const) yield { kind, id, parts: [] }
  if (parts.length > 2 && !is(node, "bracket"))
    for (const i of parts.keys()) yield { ...node, parts: parts.toSpliced(i, 1) }
  for (const [i, part] of parts.entries())
    for (const smaller of smallerNodes(part)) yield { ...node, parts: parts.with(i, smaller) }
  yield* withoutOne(node, "flaw", "pause", "comes", "concurrency", "inMemory", "named", "halts", "nested")
  if (!is(node, "sleep", "limit", "timer", "timeout", "fallback", "poll")) yield* withoutOne(node, "millis")
}

const waitsForEver = (node: Node): boolean =>
  node.comes === "never" || (!is(node, "limit", "timeout") && node.parts.some(waitsForEver))

const hasHopelessCleanup = (node: Node, isCleanup = false): boolean =>
  (isCleanup && is(node, "fail")) ||
  node.parts.some((part, i) =>
    hasHopelessCleanup(part, isCleanup || (i === 1 && is(node, "compensate", "onError", "ensuring", "bracket")))
  )

function* smallerScenarios(scenario: Scenario): Generator<Scenario> {
  const { incidents } = scenario
  for (const i of incidents.keys()) yield { ...scenario, incidents: incidents.toSpliced(i, 1) }
  yield* withoutOne(scenario, "expires", "removes", "twoWorkers", "halts", "latency")
  for (const program of smallerNodes(scenario.program)) {
    if (waitsForEver(program) || hasHopelessCleanup(program)) continue
    // A smaller program makes fewer commits before it reaches the same point.
    for (const fewer of incidents.length > 0 ? [0, 1, 3] : [0])
      yield {
        ...scenario,
        program,
        incidents: incidents.map((it) => ({ ...it, commits: Math.max(1, it.commits - fewer) }))
      }
  }
  for (const [i, incident] of incidents.entries())
    for (const smaller of withoutOne(incident, "change", "delay", "millis"))
      yield { ...scenario, incidents: incidents.with(i, smaller) }
}

export const shrink = async (
  scenario: Scenario,
  hasFault: (scenario: Scenario) => Promise<boolean>
): Promise<Scenario> => {
  for (const smaller of smallerScenarios(scenario)) if (await hasFault(smaller)) return shrink(smaller, hasFault)
  return scenario
}
