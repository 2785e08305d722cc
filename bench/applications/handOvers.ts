/**
 * Four processes, 5 ms away from their store, share a mutex or a semaphore. The peer is a list in Redis, with `BLMOVE`.
 *
 * The store is Redis or PostgreSQL. A semaphore has 20 busy permits, or 100 mostly free ones. `idleTrips` counts the
 * round trips between two holders, and `waitTrips` those for a free permit. Checks that there are never too many
 * holders.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import { type Measure, median, type Subject, type Workload } from "../lib.ts"
import { withChildren } from "../support/children.ts"
import { onSystem, type System } from "../support/systems.ts"
import type { Api, Load, Use } from "./handOversChild.ts"

const program = join(import.meta.dirname, "handOversChild.ts")

const PROCESSES = 4
const WARM_UP_MILLIS = 2000
const PINGS = 9

const loads: Readonly<Record<string, Load>> = {
  "a mutex": { permits: 1, callers: 2, holdMillis: 10, pauseMillis: 0 },
  "20 permits, all wanted": { permits: 20, callers: 10, holdMillis: 100, pauseMillis: 0 },
  "100 permits, 20 wanted": { permits: 100, callers: 5, holdMillis: 50, pauseMillis: 50 }
}

/** The clocks of two processes may differ by a fraction of a millisecond. */
const mostHolders = (uses: ReadonlyArray<Use>): number =>
  Math.max(...uses.map(([, at]) => uses.filter(([, got, left]) => got <= at && at < left - 1).length))

/** `idleTrips`: how long a permit lies unused between two holders. `waitTrips`: the median wait for one. */
const measureOf = (uses: ReadonlyArray<Use>, load: Load, from: number, until: number, tripMillis: number): Measure => {
  assert.ok(mostHolders(uses) <= load.permits, "too many holders")
  const granted = uses.filter(([, got]) => got >= from && got < until)
  const busyMillis = uses.reduce(
    (sum, [, got, left]) => sum + Math.max(0, Math.min(left, until) - Math.max(got, from)),
    0
  )
  const idleTrips = (load.permits * (until - from) - busyMillis) / granted.length / tripMillis
  const waitTrips = median(granted.map(([asked, got]) => got - asked)) / tripMillis
  const isFull = load.permits < load.callers * PROCESSES
  return {
    value: (granted.length * 1000) / (until - from),
    details: isFull ? { permitsInUse: busyMillis / (until - from), idleTrips } : { waitTrips }
  }
}

const measuring =
  (system: System, load: Load): Subject["run"] =>
  (seconds, scale) =>
    onSystem({ system, delayMillis: 5, appendfsync: "everysec" }, ({ address }) =>
      withChildren<Api, Measure>({ program, settings: { ...address, ...load }, count: PROCESSES }, async (children) => {
        await children[0]!.call("prepare")
        const trips: Array<number> = []
        for (let i = 0; i < PINGS; i++) trips.push(await children[0]!.call("ping"))
        const from = Date.now() + WARM_UP_MILLIS * scale
        const until = from + seconds * 1000
        const uses = await Promise.all(children.map((child) => child.call("run", until)))
        return measureOf(uses.flat(), load, from, until, median(trips))
      })
    )

export const workloads: ReadonlyArray<Workload> = Object.entries(loads).flatMap(([name, load]) => {
  const peer = { name: "BLMOVE", run: measuring("ioredis", load) }
  return (["Redis", "Weft on PostgreSQL"] as const).map((system) => ({
    name: `${system}, ${name}`,
    unit: "perSecond",
    ours: { name: "Weft", run: measuring(system, load) },
    peer,
    goal: system === "Redis" ? 0.8 : 0.5
  }))
})
