/**
 * Generates workflow scenarios with `Effect.sleep` and `Effect.timeout` outside steps. The journal lacks such a timer,
 * so each replay must wait for it again before it reaches the compensations and releases that follow.
 */
import type { Prng } from "../../../../testing/Prng.ts"
import { type Life, partOf } from "./Life.ts"
import { type Incident, is, makeNodes, nameOf, type Node, type Scenario } from "./Program.ts"

/** Far below the default, because a run renews its lease during a timer, which makes long ones costly to simulate. */
const settleMillis = 4_000

export const timerScenario = (random: Prng, seed: number): Scenario => {
  const node = makeNodes()
  const millis = random.pick([0.4, 0.9, 1, 1.5, 2.5, 2.5]) * settleMillis
  const sleep = (duration: number) => node("sleep", [], { millis: duration })
  const timer = () => node("timer", [], { millis })
  const undone = (body: Node) => node("compensate", [body, cleanup()])
  // A sleep in a compensation causes one more replay.
  const cleanup = () => (random.chance(0.3) ? node("sequence", [sleep(1_200), node("step")]) : node("step"))
  const slowStep = () => node("step", [], { millis: millis + 2_000 })
  const late = () => node("signal", [], { comes: random.pick(["never", millis + 20_000]) })
  const guarded = (use: Node) =>
    random.chance(0.5)
      ? node("bracket", [node("step"), node("step"), use])
      : node("sequence", [undone(node("step")), use])
  const timeout = (body: Node) => node("timeout", [body], { millis })
  const first = random.pick([
    timer,
    () => timeout(node("signal", [], { comes: "never" })),
    () => timeout(random.pick([slowStep, () => undone(slowStep()), () => node("step")])()),
    () => timeout(undone(node("child", [slowStep()]))),
    () => node("all", [timer(), slowStep()]),
    () => node("raceFirst", [node("sequence", [timer(), guarded(late())]), sleep(millis + 3_000)])
  ])()
  // The first sleep ends in a replay, during which an incident may come.
  const rest = guarded(node("sequence", [sleep(5_000), node("step"), sleep(5_000)]))
  const own = node("sequence", [first, rest, ...(random.chance(0.4) ? [node("fail")] : [])])
  const incident = (kind: Incident["kind"]): Incident => ({
    kind,
    commits: 3,
    delay: random.between(millis, 2 * millis + 9_000),
    millis: 500
  })
  return {
    seed,
    program: random.chance(0.2) ? node("child", [own]) : own,
    incidents: [
      ...(random.chance(0.8) ? [incident("interrupt")] : []),
      ...(random.chance(0.3) ? [incident(random.pick(["kill", "deploy", "outage"]))] : [])
    ],
    settleMillis,
    ...(random.chance(0.5) && { hurries: true })
  }
}

export const timerLaws = {
  *"what is acquired is released"(life: Life) {
    if (life.outcome === "open") return
    for (const visit of life.visits.filter(({ node }) => is(node, "bracket")))
      if (life.has("returns", partOf(visit, 0)) && !life.has("does", partOf(visit, 1))) yield nameOf(visit.node)
  }
}
