/** Generates a random workflow scenario (`Program.ts`) from a seed. */
import { Prng } from "../../../../testing/Prng.ts"
import { withCorrection } from "./corrections.ts"
import { withGroups } from "./groups.ts"
import { interruptedStepScenario } from "./interruptedSteps.ts"
import { batchScenario, failedCompensationScenario } from "./manyFailures.ts"
import { withNestedSteps } from "./nestedSteps.ts"
import {
  allNodes,
  type Change,
  type Flaw,
  type Incident,
  is,
  isChild,
  type Kind,
  type Node,
  type Scenario,
  unusedId
} from "./Program.ts"
import { timerScenario } from "./timers.ts"
import { withUnequalLoad } from "./unequalLoad.ts"

/** No flaw with `until` lasts longer, in milliseconds. */
export const maxFlawMillis = 4_000

/** What is around a node. Retries don't nest, because Effect then repeats nothing. */
interface Nesting {
  readonly inRetry?: boolean
  readonly inLimit?: boolean
}

const leaves: ReadonlyArray<Kind> = ["step", "transaction", "data", "asking", "item", "signal", "sleep"]
const lists: ReadonlyArray<Kind> = ["sequence", "all", "all", "durableRace", "race", "raceFirst"]
const wrappers: ReadonlyArray<Kind> = ["limit", "limit", "retry", "child", "child", "discarded", "detached"]
const handled: ReadonlyArray<Kind> = ["wrap", "compensate", "catch", "catchCause", "onError", "ensuring"]
const mistakes: ReadonlyArray<Kind> = ["lock", "loop"]

class Programs {
  private readonly random: Prng
  /** Each program uses only some kinds, so that these interact often. */
  private readonly leaves: ReadonlyArray<Kind>
  private readonly branches: ReadonlyArray<Kind>
  private readonly mistakes: ReadonlyArray<Kind>
  private nodes: number

  constructor(random: Prng, nodes = 0) {
    this.random = random
    this.nodes = nodes
    this.leaves = ["step", "transaction", ...leaves.filter(() => random.chance(0.6))]
    this.branches = ["sequence", ...[...lists, ...wrappers, ...handled].filter(() => random.chance(0.4))]
    this.mistakes = mistakes.filter(() => random.chance(0.06))
  }

  /** A final wait causes a replay, and a final failure shows what is compensated. */
  program(size: number, nesting: Nesting = {}): Node {
    const random = this.random
    const parts = random.chance(0.3) ? [this.tree(1, nesting)] : []
    parts.push(this.tree(size, nesting))
    if (random.chance(0.4)) parts.push(this.leaf(random.pick(["sleep", "signal", "transaction"]), nesting))
    if (random.chance(0.3)) parts.push(this.node("fail"))
    return parts.length === 1 ? parts[0]! : this.node("sequence", parts)
  }

  /** A child fails for a while, after some work and before more. So its parent is resumed. */
  family(size: number): Node {
    const random = this.random
    const fails = this.node("step", [], { flaw: { kind: "error", until: random.pick([1_500, maxFlawMillis]) } })
    const work = this.tree(size, {})
    const first = this.node(random.chance(0.7) ? "sequence" : "all", [work, fails])
    const own = this.node("sequence", [this.tree(1, {}), first, this.tree(1, {})])
    const child = this.node("child", [random.chance(0.2) ? this.family(size - 2) : own])
    return random.chance(0.2) ? this.node("wrap", [child, this.node("step")]) : child
  }

  /** Together, these steps take longer than the grace period of a worker. */
  afterSlowSteps(rest: Node): Node {
    return this.node("sequence", [...[2_500, 2_500].map((millis) => this.node("step", [], { millis })), rest])
  }

  /** The workers have nothing to do for `millis`, before the rest of the program. */
  afterPause(millis: number, rest: Node): Node {
    const wait = this.random.pick(["sleep", "signal", "data"] as const)
    const pause = this.node(wait, [], wait === "sleep" ? { millis } : { comes: millis })
    return this.node("sequence", [this.node("step"), pause, rest])
  }

  /** A deploy will add a step to this loop. */
  withLoop(rest: Node): Node {
    const loop = this.node("iterations", [], { millis: this.random.pick([1_200, 2_500]) })
    return this.node(this.random.pick(["sequence", "all"]), [loop, rest])
  }

  private node(kind: Kind, parts: ReadonlyArray<Node> = [], options?: Partial<Node> | false): Node {
    return { kind, id: ++this.nodes, parts, ...options }
  }

  /** Times are often close to each other, so that races are tight. */
  private millis(): number {
    return this.random.pick([1, 1, 200, 1_200, 1_200, 2_500]) + this.random.below(40)
  }

  private flaw(kind: Kind, { inRetry }: Nesting): Flaw {
    const random = this.random
    const until = random.pick([300, 1_500, maxFlawMillis])
    if (random.chance(0.2)) return { kind: random.chance(0.5) || kind === "item" ? "outage" : "interrupt", until }
    const end = random.pick([{}, { until }, inRetry ? { attempts: random.between(1, 2) } : { until }])
    return { kind: random.chance(0.8) ? "error" : "defect", ...end }
  }

  private leaf(kind: Kind, nesting: Nesting): Node {
    const random = this.random
    if (kind === "sleep")
      return this.node(kind, [], { millis: this.millis(), ...(random.chance(0.2) && { inMemory: true }) })
    if (kind === "asking") return this.node(kind, [], { comes: this.millis() })
    if (kind === "signal" || kind === "data")
      return this.node(kind, [], { comes: nesting.inLimit && random.chance(0.3) ? "never" : this.millis() })
    return this.node(kind, [], {
      ...(random.chance(0.5) && { millis: kind === "transaction" ? random.between(1, 40) : this.millis() }),
      ...(random.chance(nesting.inRetry ? 0.6 : 0.2) && { flaw: this.flaw(kind, nesting) })
    })
  }

  /** A compensation or a finalizer. It succeeds in the end. */
  private cleanup({ inRetry }: Nesting, mayFail: boolean): Node {
    const random = this.random
    const flaw: Flaw = { kind: random.pick(["error", "error", "defect", "outage"]), until: maxFlawMillis }
    const step = this.node(random.pick(["step", "transaction"]), [], mayFail && random.chance(0.12) && { flaw })
    if (step.flaw && !inRetry && random.chance(0.4)) return this.node("retry", [step], { millis: this.millis() })
    if (random.chance(0.85)) return step
    return this.node("sequence", [this.leaf(random.pick(["sleep", "signal", "data"]), {}), step])
  }

  private tree(size: number, nesting: Nesting): Node {
    const random = this.random
    const node = size <= 1 ? this.leaf(random.pick(this.leaves), nesting) : this.branch(size, nesting)
    const isUndone = is(node, "step", "transaction", "data", "asking", "item", "child", "retry") && random.chance(0.5)
    const whole = isUndone ? this.node("compensate", [node, this.cleanup(nesting, true)]) : node
    return is(node, "step", "transaction") && random.chance(0.1) ? { ...whole, pause: random.between(1, 40) } : whole
  }

  private branch(size: number, nesting: Nesting): Node {
    const random = this.random
    const kind = random.pick([...this.branches, ...this.mistakes].filter((it) => it !== "retry" || !nesting.inRetry))
    const body = (inner = nesting) => this.tree(random.chance(0.3) ? 1 : size - 1, inner)
    switch (kind) {
      case "limit":
        return this.node(kind, [body({ ...nesting, inLimit: true })], { millis: this.millis() })
      case "retry":
        return this.node(kind, [body({ ...nesting, inRetry: true })], {
          ...(random.chance(0.7) && { millis: this.millis() }),
          ...(random.chance(0.5) && { named: true })
        })
      case "child":
      case "discarded":
      case "detached": {
        const program = this.program(size - 2, { inLimit: kind === "child" && nesting.inLimit === true })
        return this.node(kind, [program], random.chance(0.15) && { halts: true })
      }
      case "lock":
        return this.node(kind, [body()])
      case "loop":
        return this.node(kind, [this.leaf(random.pick(["step", "transaction", "sleep", "signal"]), nesting)])
      case "wrap":
        return this.node(kind, [body(), this.node("step")])
      case "catch":
      case "catchCause":
        return this.node(kind, [body(), this.tree(size / 3, nesting)])
      case "compensate":
      case "onError":
      case "ensuring":
        return this.node(kind, [body(), this.cleanup(nesting, kind === "compensate")])
      default: {
        const length = random.between(2, kind === "all" ? 4 : 3)
        const parts = Array.from({ length }, () =>
          this.tree(random.between(1, Math.ceil(size / length) + Number(size > 2)), nesting)
        )
        return this.node(kind, parts, kind === "all" && length > 2 && random.chance(0.6) && { concurrency: 2 })
      }
    }
  }
}

/** Deploys change the function, and leave its handlers alone. */
const changeable = (node: Node): ReadonlyArray<Node> => [
  node,
  ...(is(node, ...handled) ? node.parts.slice(0, 1) : node.parts).flatMap(changeable)
]

const changeOf = (random: Prng, program: Node): Change => {
  const node = random.chance(0.2) ? program : random.pick(changeable(program))
  const kinds: Array<Change["kind"]> = ["add", "add", "throw"]
  if (is(node, "step", "transaction")) kinds.push("remove", "retype")
  if (is(node, "compensate")) kinds.push("remove", "remove")
  return { kind: random.pick(kinds), node: node.id }
}

const incidentOf = (random: Prng, kind: Incident["kind"], program: Node): Incident => ({
  kind,
  commits: random.between(2, 5 + allNodes(program).length),
  ...(random.chance(0.5) && { delay: random.between(1, random.pick([20, 300, 1_500])) }),
  ...(kind !== "interrupt" && kind !== "resume" && { millis: random.pick([20, 500, 2_000, 7_000]) }),
  ...(kind === "deploy" && random.chance(0.85) && { change: changeOf(random, program) })
})

const chances = [
  ["kill", 0.35],
  ["kill", 0.1],
  ["outage", 0.15],
  ["interrupt", 0.35],
  ["resume", 0.1],
  ["deploy", 0.25],
  ["stop", 0.25]
] as const

const withPatch = (random: Prng, programs: Programs, scenario: Scenario): Scenario => {
  const patch = incidentOf(random, "patch", scenario.program)
  const program = programs.withLoop(scenario.program)
  return random.chance(0.5)
    ? { ...scenario, program, incidents: [...scenario.incidents, patch] }
    : { ...scenario, program, incidents: [...scenario.incidents, { ...patch, isRolling: true }], twoWorkers: true }
}

/** Lets the workers park. An incident comes when they begin to park, when their sessions close, or when they wake. */
const withRest = (random: Prng, programs: Programs, scenario: Scenario): Scenario => {
  const millis = random.between(30_000, 100_000)
  const edge = random.pick([random.between(30_000, 85_000), millis - 1_000, millis, millis])
  const kind = random.pick(["kill", "kill", "outage", "stop"] as const)
  const incident = {
    ...incidentOf(random, kind, scenario.program),
    commits: 4,
    delay: edge + random.between(-200, 200)
  }
  const program = programs.afterPause(millis, scenario.program)
  return { ...scenario, program, incidents: [...scenario.incidents, incident] }
}

const withKillAtEdge = (random: Prng, scenario: Scenario): Scenario => {
  const kill: Incident = {
    kind: "kill",
    commits: random.between(1, 6),
    edge: random.pick(["opening", "closing"] as const),
    millis: random.pick([20, 7_000]),
    ...(random.chance(0.5) && { isLost: true })
  }
  return { ...scenario, incidents: [...scenario.incidents, kill] }
}

const withNaps = (random: Prng, node: Node): Node => ({
  ...node,
  parts: node.parts.map((part) => withNaps(random, part)),
  ...(is(node, "step") && node.millis !== undefined && random.chance(0.4) && { naps: true })
})

const basicScenario = (seed: number): Scenario => {
  const random = new Prng(seed)
  const [programs, size, isFamily] = [new Programs(random), random.between(2, 8), random.chance(0.25)]
  const main = isFamily ? programs.family(size - 1) : programs.program(size)
  const program = !isFamily && random.chance(0.1) ? programs.afterSlowSteps(main) : main
  const scenario: Scenario = {
    seed,
    program,
    incidents: chances.flatMap(([kind, chance]) => (random.chance(chance) ? [incidentOf(random, kind, program)] : [])),
    ...((isFamily || random.chance(0.25)) && { halts: true }),
    ...(random.chance(0.2) && { twoWorkers: true }),
    ...(random.chance(0.6) && { latency: random.pick([3, 15]) }),
    ...(random.chance(0.08) && { expires: true }),
    ...(random.chance(0.4) && { hurries: true })
  }
  const patched = random.chance(0.15) ? withPatch(random, programs, scenario) : scenario
  const removes = !scenario.expires && random.chance(allNodes(program).some(isChild) ? 0.3 : 0.05)
  const whole = { ...patched, program: withNaps(random, patched.program), ...(removes && { removes }) }
  return random.below(10) === 4 ? withRest(random, programs, whole) : withCorrection(whole)
}

const withInterruptedStep = (random: Prng, seed: number, maxNapMillis: number): Scenario => {
  const scenario = interruptedStepScenario(random, seed, maxNapMillis)
  return random.chance(0.08) ? withPatch(random, new Programs(random, unusedId(scenario.program)), scenario) : scenario
}

/** The last digits of the seed choose the additions. So each range has its share, and known seeds keep their scenarios. */
export const generate = (seed: number, maxNapMillis = Infinity): Scenario => {
  const random = new Prng(seed).fork()
  if ([1, 3, 9, 10, 13, 14, 18, 29, 31, 32, 33, 38, 39].includes(seed % 40))
    return withInterruptedStep(random, seed, maxNapMillis)
  const scenario = basicScenario(seed)
  if ([0, 2, 4].includes(seed % 20)) return withKillAtEdge(random, scenario)
  if (seed % 20 === 8) return withUnequalLoad(random, scenario)
  return [5, 6, 7].includes(seed % 10) ? withNestedSteps(random, scenario) : scenario
}

const themes = [timerScenario, failedCompensationScenario, timerScenario, batchScenario]

/**
 * Returns all scenarios of a seed. The second is small, and only for simulated time. Half of the seeds repeat both in a
 * group, and the others repeat the first with an eager start.
 */
export const scenariosOf = (seed: number): ReadonlyArray<Scenario> => {
  const plain = [generate(seed), themes[seed % themes.length]!(new Prng(seed).fork(), seed)]
  const random = new Prng(seed).fork().fork()
  if (random.chance(0.5)) return [...plain, ...plain.flatMap((it) => withGroups(random, it))]
  return [...plain, { ...plain[0]!, startsEagerly: true }]
}
