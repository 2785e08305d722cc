/** Plays the histories of a simulation, each from its seed. */
import { Cause, Effect, Fiber, Logger, Metric, type Scope } from "effect"
import { expect } from "vitest"
import type { Store } from "@weft/domain"
import * as FarStore from "@weft/domain/test/FarStore"
import { checksCoverage } from "@weft/domain/test/luck"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Sim } from "@weft/domain/testing/Sim"
import { RandomNames } from "../../../src/client/calls/CallIds.ts"
import type { Cluster } from "./Cluster.ts"
import type { Network } from "./Network.ts"
import { drawYieldBudget, World } from "./World.ts"

interface Playable {
  readonly cluster: Cluster
  readonly network: Network
  /** Runs directly on the store. It may fail with an array of violations. */
  readonly play: Effect.Effect<unknown, unknown, Store | Scope.Scope>
}

/** Plays the history of a seed. The result has its log, its counts and its violations. */
export const playHistory = (seed: number, make: (world: World) => Playable): Promise<World> => {
  const prng = new Prng(seed)
  // With a seed, tasks that are ready run in any order. Without one, they run as Effect's own scheduler has them.
  const sim = new Sim({ seed: prng.chance(0.5) ? seed : undefined, idleIterations: 1 })
  const played = Effect.gen(function* () {
    const world = new World(sim, prng, yield* Effect.context<never>(), drawYieldBudget(seed))
    const history = make(world)
    const { cluster, network } = history
    const direct = Effect.gen(function* () {
      const { run } = yield* FarStore.openProcess(cluster.store)
      const exit = yield* Effect.exit(run(history.play))
      if (exit._tag === "Success") return
      const found = Cause.squash(exit.cause)
      for (const violation of Array.isArray(found) ? found : [Cause.pretty(exit.cause)]) world.violate(violation)
    })
    yield* Fiber.await(world.addHost("director").start(Effect.scoped(direct)))
    for (const host of world.hosts) host.pause()
    network.close()
    if (cluster.faults.total > 0) world.counts.set("fault: call to the store", cluster.faults.total)
    return world
  })
  const names = new Prng(seed)
  const nextName = () => Array.from({ length: 16 }, () => names.below(36).toString(36)).join("")
  return sim.run(
    played.pipe(
      Effect.provideService(RandomNames, nextName),
      Effect.provide(Logger.layer([])),
      Effect.provideService(Metric.MetricRegistry, new Map())
    )
  )
}

const givenCount = process.env["WEFT_HISTORIES"]
export const count = Number(givenCount ?? (isFullScale ? 20_000 : 20))
/** Each event of `mustOccur` must occur within this many histories. */
const coveringCount = 300
export const first = chooseSeed()
/** A run continues after a violation, until this many histories have had one. */
const maxFaulty = Number(process.env["WEFT_MAX_FAULTY"] ?? 3)

export const timeout = Math.max(count, coveringCount) * 5000

export const kindsOf = (prefix: string, names: ReadonlyArray<string>) => names.map((name) => `${prefix}: ${name}`)

/** Plays `count` histories, and more until each of `mustOccur` has occurred. `file` selects the test for a replay. */
export const expectNoViolations = async (
  file: string,
  play: (seed: number) => Promise<World>,
  mustOccur: ReadonlyArray<string>
) => {
  const totals = new Map<string, number>()
  const before = process.cpuUsage()
  let [seed, faulty] = [first, 0]
  const missing = () => mustOccur.filter((kind) => !totals.has(kind))
  const continues = () => givenCount === undefined && seed < first + coveringCount && missing().length > 0
  for (; (seed < first + count || continues()) && faulty < maxFaulty; seed++) {
    const { counts, log, violations } = await play(seed)
    for (const [kind, n] of counts) totals.set(kind, (totals.get(kind) ?? 0) + n)
    if (violations.length > 0) faulty++
    const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run ${file}`
    expect.soft(violations, `${log.join("\n")}\nreplay: ${replay}`).toEqual([])
    if ((seed - first) % 500 === 499) console.log(`${seed - first + 1} of ${count} histories`)
  }
  const { system, user } = process.cpuUsage(before)
  const lines = [...totals].map(([kind, n]) => `${kind.padEnd(40)}${String(n).padStart(9)}`).sort()
  console.log(`seeds ${first} to ${seed - 1}, ${Math.round((system + user) / 1e6)} s of CPU\n${lines.join("\n")}`)
  if (checksCoverage && seed - first >= coveringCount) expect(missing()).toEqual([])
  return { played: seed - first, totals }
}
