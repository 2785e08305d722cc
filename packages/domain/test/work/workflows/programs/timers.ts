/**
 * Generates workflow scenarios with sleeps, timeouts and slow promises before compensations and releases. Some have an
 * `Effect.sleep` or an `Effect.timeout` outside a step. Weft must refuse those, and a cancel must still release all.
 */
import type { Prng } from "../../../../testing/Prng.ts"
import { type Life, partOf } from "./Life.ts"
import { type Incident, is, makeNodes, nameOf, type Node, type Scenario } from "./Program.ts"

/** Far below the default, because a run renews its lease during a promise, which makes long ones costly to simulate. */
const settleMillis = 4_000

export const timerScenario = (random: Prng, seed: number): Scenario => {
  const node = makeNodes()
  const millis = random.pick([0.4, 0.9, 1, 1.5, 2.5, 2.5]) * settleMillis
  const sleep = (duration: number) => node("sleep", [], { millis: duration })
  const isLegal = random.chance(0.75)
  const promise = () => node("promise", [], { millis: Math.min(millis, 0.9 * settleMillis) })
  const timer = () => (isLegal ? random.pick([promise, () => sleep(millis)])() : node("timer", [], { millis }))
  const timeout = (body: Node, limit = millis) =>
    isLegal ? node("raceFirst", [body, sleep(limit)]) : node("timeout", [body], { millis: limit })
  const undone = (body: Node) => node("compensate", [body, cleanup()])
  // A sleep in a compensation causes one more replay.
  const cleanup = () => (random.chance(0.3) ? node("sequence", [sleep(1_200), node("step")]) : node("step"))
  const slowStep = () => node("step", [], { millis: millis + 2_000 })
  const late = () => node("signal", [], { comes: random.pick(["never", millis + 20_000]) })
  const release = () => (isLegal ? node("step") : timeout(node("step"), random.pick([300, millis])))
  const guarded = (use: Node) =>
    random.chance(0.5) ? node("bracket", [node("step"), release(), use]) : node("sequence", [undone(node("step")), use])
  const first = random.pick([
    timer,
    () => guarded(random.pick([timer, () => node("step")])()),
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
      if (life.has("returns", partOf(visit, 0)) && !life.workIn(partOf(visit, 1)).every((it) => life.has("does", it)))
        yield nameOf(visit.node)
  },
  *"only a cancel lets a timer end, or work start under a timeout"(life: Life) {
    const cancel = Math.min(life.first("interrupting"), life.root.first("interrupting"))
    for (const visit of life.visits.filter(({ node }) => is(node, "timer", "timeout")))
      if (Math.min(life.first("returns", visit), life.beginOf(visit)) < cancel) yield nameOf(visit.node)
  }
}
