/**
 * Processes start executions and children that they may also run, while they are killed, are paused for longer than a lease, and
 * lose requests and replies. The faults aim at the commits of eager starts, and at those that follow. Each step returns
 * a new number, so an outcome that is lost, or stored by a paused process, shows in the steps after it.
 *
 * The default run has 3 seeds, `WEFT_SCALE=full` 1,000. `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { Clock, Duration, Effect, Logger, Option } from "effect"
import { assert, it } from "vitest"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import * as Sessions from "../../../../src/data/sessions/Sessions.ts"
import { chooseSeed, Prng } from "../../../../testing/Prng.ts"
import { isFullScale } from "../../../../testing/scale.ts"
import { Sim } from "../../../../testing/Sim.ts"
import { openProcess } from "../../../support/FarStore.ts"
import { Situations } from "../../../support/Situations.ts"
import { withoutReports } from "../../../support/withoutReports.ts"
import { executions, step } from "../../../support/workflows/support.ts"
import { range } from "../scheduling/shop.ts"
import { EagerChild, type Node, noReply, openNode, type Payload } from "./nodes.ts"

const faults = ["a kill", "a pause", "a lost reply", "a lost request"] as const
/** The faults come in turn, so that a few eager starts meet them all. */
const faultOrder = ["a lost reply", "a lost request", ...faults] as const
const situations = new Situations([
  ...faults.map((fault) => `${fault} at an eager start` as const),
  ...faults.map((fault) => `${fault} at an eager child` as const),
  ...faults.map((fault) => `${fault} at another commit` as const),
  "a repeated last step"
])

const leaseMillis = 2_000
const queues = [executions.queue("Eager"), executions.queue("EagerChild")]

const simulate = Effect.fnUntraced(function* (sim: Sim, random: Prng) {
  const server = MemoryBackend.make()
  const judge = yield* openProcess(server)
  /** For each key, the numbers that each call of a step has got from the steps before it, and the callers' results. */
  const seen: Array<readonly [key: string, numbers: unknown]> = []
  const lastSteps = new Set<string>()
  let [numbers, isCalm] = [0, false]
  const body = Effect.fnUntraced(function* ({ key }: Payload) {
    const got: Array<unknown> = []
    const isChild = key.startsWith("child")
    for (const i of range(isChild ? 1 : 3)) {
      const work = Effect.suspend(() => {
        seen.push([key, [...got]])
        if (i === 2) situations.note("a repeated last step", lastSteps.size === lastSteps.add(key).size)
        return Effect.as(Effect.sleep(random.pick([0, 0, 30])), ++numbers)
      })
      got.push(yield* step(`${i}`, work))
      const child = `child of ${key}`
      if (i === 0 && !isChild) seen.push([child, yield* EagerChild.execute({ key: child })])
    }
    return got
  })

  const context = yield* Effect.context<never>()
  const nodes: Array<Node> = []
  const faultCounts = { "an eager start": 0, "an eager child": 0, "another commit": 0 }
  const startNode = (index: number): void => {
    let [isDead, pausedUntil] = [false, 0]
    const ifRunning = Effect.suspend(() =>
      isDead ? Effect.never : sim.clock.sleep(Duration.millis(Math.max(0, pausedUntil - sim.elapsedMillis)))
    )
    const clock: Clock.Clock = {
      ...sim.clock,
      sleep: (duration) => Effect.andThen(sim.clock.sleep(duration), ifRunning)
    }
    const way = Effect.suspend(() => Effect.sleep(random.between(1, 4)))
    const around: Node["around"] = (commit, isEagerStart, startsChild) => {
      if (isCalm || !random.chance(isEagerStart ? 0.3 : 0.03)) return commit
      const place = !isEagerStart ? "another commit" : startsChild ? "an eager child" : "an eager start"
      const fault = faultOrder[faultCounts[place]++ % faultOrder.length]!
      situations.note(`${fault} at ${place}`)
      if (fault === "a pause") pausedUntil = sim.elapsedMillis + random.pick([300, 2 * leaseMillis])
      if (fault === "a kill" && !isDead) {
        isDead = true
        startNode(index)
      }
      if (fault === "a lost request") return Effect.fail(noReply)
      if (fault !== "a lost reply") return random.chance(0.5) ? commit : Effect.andThen(ifRunning, commit)
      return Effect.andThen(commit, Effect.fail(noReply))
    }
    const opened = Effect.map(
      openNode(server, body, { route: { there: way, back: way }, runsChildren: true }),
      (node) => {
        nodes[index] = Object.assign(node, { around })
      }
    )
    kills.push(() => (isDead = true))
    const life = Effect.scoped(Effect.andThen(opened, Effect.never))
    Effect.runForkWith(context)(Effect.provideService(life, Clock.Clock, clock))
  }
  const kills: Array<() => void> = []
  yield* Effect.addFinalizer(() => Effect.sync(() => kills.forEach((kill) => kill())))
  for (const index of range(2)) startNode(index)
  yield* Effect.sleep(1_000)

  // A call does not end if its process is killed.
  for (const i of range(80)) {
    const [node, key] = [random.pick(nodes), `${random.chance(0.1) ? Math.max(0, i - 3) : i}`]
    const call = random.chance(0.3)
      ? node.start(key)
      : Effect.map(node.execute(key), (result) => seen.push([key, result]))
    yield* Effect.forkDetach(call)
    yield* Effect.sleep(random.pick([5, 100, 100, 200, 400]))
  }
  isCalm = true
  yield* Effect.sleep(20 * leaseMillis)

  const results = new Map<string, ReadonlyArray<unknown>>()
  for (const [[workflow, id, kind], { value }] of yield* judge.run(executions.journal.entries())) {
    if (kind !== "start") continue
    const result = Option.getOrUndefined(yield* judge.run(executions.results.get([workflow, id])))
    assert.isDefined(result, "an execution has not ended")
    const steps = yield* judge.run(executions.journal.values({ prefix: [workflow, id, "step"] }))
    assert.deepStrictEqual(result.value, { value: steps.map((it) => Object(it.value).value) })
    results.set(Object(value).key, Object(result.value).value)
  }
  for (const [key, got] of seen) assert.deepStrictEqual(got, results.get(key)?.slice(0, Object(got).length), key)
  for (const queue of queues) assert.deepStrictEqual(yield* judge.run(queue.list({ state: "active" })), [])
}, Effect.scoped)

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 1_000 : 3))
const first = chooseSeed()

it(
  `each execution ends, and no work depends on a lost outcome, in ${count} seeds`,
  { timeout: 7_200_000 },
  async () => {
    for (let seed = first; seed < first + count; seed++) {
      const sim = new Sim({ seed, idleIterations: 1 })
      const simulated = simulate(sim, new Prng(seed)).pipe(
        withoutReports,
        Effect.provideService(Sessions.Lease, leaseMillis),
        Effect.withTracerEnabled(false),
        Effect.provide(Logger.layer([]))
      )
      await sim.run(simulated).catch((cause) => {
        throw new Error(`WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run eagerStarts.simulation`, { cause })
      })
    }
    situations.assertAllReached()
  }
)
