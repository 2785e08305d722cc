/**
 * Generates workflow scenarios in which one failure must not hide or hold up other work: a compensation fails before
 * others have run, or many children fail in one outage. Also has the invariants for these cases.
 */
import type { Prng } from "../../../../testing/Prng.ts"
import type { Life } from "./Life.ts"
import { type Incident, is, makeNodes, nameOf, type Node, ownNodes, type Scenario } from "./Program.ts"

/** When a late signal comes. The operator has seen any failure of a compensation in half of this time. */
const lateMillis = 80_000

const incidentsOf = (random: Prng, maxCommits: number): ReadonlyArray<Incident> =>
  (["kill", "outage", "deploy", "interrupt"] as const)
    .filter(() => random.chance(0.15))
    .map((kind) => ({ kind, commits: random.between(2, maxCommits), millis: random.pick([20, 2_000]) }))

/** Some steps succeed, and then the workflow fails. One compensation fails, too, and the others may have to wait. */
export const failedCompensationScenario = (random: Prng, seed: number): Scenario => {
  const node = makeNodes()
  const isPermanent = random.chance(0.6)
  const failing = () => node("step", [], { flaw: { kind: "error", ...(!isPermanent && { until: 4_000 }) } })
  const after = (wait: Node) => node("sequence", [wait, node("step")])
  const others = [
    () => node("step"),
    () => node("retry", [node("step", [], { flaw: { kind: "error", attempts: 2 } })], { millis: 2_500 }),
    () => after(node("sleep", [], { millis: 2_500 })),
    () => node("child", [node("step", [], { millis: 1_200 })]),
    () => node("item", [], { millis: 1_200 }),
    // The operator ends an execution with a permanent failure by force, and would not wait for these.
    isPermanent ? failing : () => after(node(random.pick(["signal", "data"]), [], { comes: lateMillis }))
  ]
  const cleanups = Array.from({ length: random.between(1, 3) }, () => random.pick(others)())
  const steps = cleanups
    .toSpliced(random.between(1, cleanups.length), 0, failing())
    .map((cleanup) => node("compensate", [node("step"), cleanup]))
  return { seed, program: node("sequence", [...steps, node("fail")]), incidents: incidentsOf(random, 20) }
}

/** Children run in parallel, and most fail in one outage, which is over before the operator resumes their parent. */
export const batchScenario = (random: Prng, seed: number): Scenario => {
  const node = makeNodes()
  const child = () => {
    const flaw = random.chance(0.8) && ({ flaw: { kind: "error", until: 1_500 } } as const)
    const self = node("child", [node("step", [], { millis: random.pick([1, 1, 100, 300]), ...flaw })])
    return random.chance(0.1) ? node("compensate", [self, node("step")]) : self
  }
  const unwanted = () => node("child", [node("sleep", [], { millis: 20_000, isUnwanted: true })])
  const parts = Array.from({ length: random.between(3, 7) }, child)
  if (random.chance(0.4)) parts.push(random.chance(0.5) ? unwanted() : node("child", [unwanted()]))
  const batch = node("all", parts, { isBatch: true })
  const program = random.chance(0.3) ? node("child", [batch]) : batch
  return { seed, program, incidents: incidentsOf(random, 30), halts: true }
}

const cleanupsOf = (life: Life) =>
  ownNodes(life.start.program).flatMap((node) => (is(node, "compensate") ? node.parts[1]! : []))

const endOf = (life: Life, node: Node) => Math.min(life.first("returns", { node }), life.first("throws", { node }))

/** What a compensation waits for that may never come. */
const arrivalsIn = (cleanup: Node) => ownNodes(cleanup).filter((node) => is(node, "signal", "data"))

export const failureLaws: Record<string, (life: Life) => Iterable<string>> = {
  *"a failed compensation stops no other, unless one waits for a signal or data"(life) {
    if (life.has("differs")) return
    const cleanups = cleanupsOf(life)
    for (const { at, value } of life.all("halted")) {
      if (!/A compensation is not done.*planned </s.test(value!)) continue
      const left = cleanups.filter((node) => life.has("enters", { node }) && endOf(life, node) > at)
      const waits = cleanups.flatMap(arrivalsIn).some((node) => life.first("enters", { node }) < at)
      if (!waits) yield* left.map(nameOf)
    }
  },
  *"a wait for a signal or data hides no failed compensation"(life) {
    const cleanups = cleanupsOf(life)
    for (const node of cleanups.flatMap(arrivalsIn)) {
      const [wait] = life.all("enters", { node })
      const failures = cleanups.flatMap((it) => life.all("throws", { node: it }))
      if (wait === undefined || !failures.some(({ at, run }) => run === wait.run && at < wait.at)) continue
      const seen = Math.min(life.first("halted"), life.first("interrupting"), endOf(life, node))
      if (seen > wait.at + lateMillis / 2) yield nameOf(node)
    }
  },
  *"one resume repeats all children that have failed"(life) {
    const batches = ownNodes(life.start.program).filter(({ isBatch }) => isBatch)
    for (const node of batches.flatMap(ownNodes).filter((it) => is(it, "child")))
      for (const child of life.sofar.flatMap((it) => it.childrenAt(node))) {
        const error = child.all("throws", { node: child.start.program }).at(-1)?.value
        const reported = life.ever("throws", { node }).find(({ value }) => value === error && /planned/.test(value!))
        const isBetween = ({ at }: { readonly at: number }) => child.first("ended") < at && at < reported!.at
        if (reported && life.root.all("halted").some(isBetween)) yield nameOf(node)
      }
  },
  *"a cancelled child starts again only after the operator has seen that as a failure"(life) {
    const cancelled = life.sofar.at(-2)
    if (!life.start.program.isUnwanted || !cancelled?.has("interrupting")) return
    const isSeen = life.root
      .all("halted")
      .some(({ at, value }) => at < life.first("runs") && /was interrupted/.test(value!))
    if (!isSeen) yield nameOf(life.start.program)
  }
}
