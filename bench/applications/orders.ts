/**
 * TPC-C's new-order and payment by 16 or 64 terminals without think time. Every commit is synced.
 *
 * The stores are a file, and Redis, PostgreSQL and a served store 1 ms away. The terminals are in 1 or 4 processes,
 * which run the transactions or call them as functions of a server. The peers are SQLite by hand, and PostgreSQL by
 * hand, in `READ COMMITTED` with row locks and in `SERIALIZABLE`. Weft stores customers and stock as classes with a
 * default.
 *
 * Four processes are measured twice. Cold ones have just started. Warm ones have the data in their caches, and have run
 * 6,000 transactions. One warm workload has 64 terminals.
 *
 * Checks that money, orders and lines add up in all tables, and match what was acknowledged.
 */
import { join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { type Load, rateOfApplication } from "../support/application.ts"
import type { Isolation } from "../support/pg.ts"
import type { Options, WeftSystem } from "../support/systems.ts"
import type { Choices } from "./ordersChild.ts"
import { checkConsistency } from "./ordersModel.ts"

const program = join(import.meta.dirname, "ordersChild.ts")
const module = join(import.meta.dirname, "ordersServed.ts")

type Extras = Pick<Load<never, never>, "callers" | "warmUpOperations" | "warmUps">

const subject = (name: string, options: Options, processes: number, settings: Choices, extras?: Extras): Subject => ({
  name,
  run: rateOfApplication(options, { program, processes, settings, ...extras, check: checkConsistency })
})

const sqlite = subject("SQLite by hand", { system: "SQLite" }, 1, {})

const busy = { callers: 64 }

const byHand = (isolation: Isolation) => {
  const by = (processes: number, extras?: Extras) =>
    subject(`${isolation} by hand`, { system: "PostgreSQL", delayMillis: 1 }, processes, { isolation }, extras)
  return { 1: by(1), 4: by(4), busy: by(4, busy) }
}

/** With `READ COMMITTED`, a transaction locks each row that it changes, and others wait instead of running again. */
const peers = { "READ COMMITTED": byHand("READ COMMITTED"), SERIALIZABLE: byHand("SERIALIZABLE") }

type Style = NonNullable<Choices["style"]>

/** Multiples of `READ COMMITTED`, with 4 processes. */
const goals: Readonly<Record<string, number>> = { "Redis plain": 0.55, "Redis tuned": 1.2, "served functions": 1.5 }

/**
 * A warm process has the data in its cache, has optimized its code, and has found out what pays. A cold one has just
 * started. SQL by hand runs little code, six times for each order, so its warm-up by time is enough.
 */
const warm = { warmUpOperations: 6000 }

const overNetwork = (system: WeftSystem, processes: 1 | 4, style: Style, isWarm = false): ReadonlyArray<Workload> => {
  const options = { system, delayMillis: 1, module: style === "functions" ? module : undefined }
  const ours = subject(
    "Weft",
    options,
    processes,
    { style, isWarm },
    isWarm ? warm : { warmUps: processes === 1 ? 1 : 2 }
  )
  const hasCaches = processes === 4 && style !== "functions"
  const variant = hasCaches ? `${style}, ${isWarm ? "warm" : "cold"}` : style
  const goal = processes === 4 ? goals[`${system} ${style}`] : undefined
  return Object.entries(peers).map(([isolation, peer]) => ({
    name: `${system}, 1 ms each way, ${processes === 1 ? "1 process" : "4 processes"}, ${variant}, beside ${isolation}`,
    unit: "perSecond",
    ours,
    peer: peer[processes],
    goal: isolation === "READ COMMITTED" ? goal : undefined
  }))
}

const withManyCallers = (system: WeftSystem): ReadonlyArray<Workload> => {
  const ours = subject("Weft", { system, delayMillis: 1 }, 4, { style: "plain", isWarm: true }, { ...warm, ...busy })
  return Object.entries(peers).map(([isolation, peer]) => ({
    name: `${system}, 1 ms each way, 4 processes, ${busy.callers} callers, beside ${isolation}`,
    unit: "perSecond",
    ours,
    peer: peer.busy
  }))
}

const styles = ["plain", "tuned"] as const

export const workloads: ReadonlyArray<Workload> = [
  ...styles.map((style): Workload => {
    const ours = subject("Weft", { system: "file" }, 1, { style })
    return { name: `file, ${style}`, unit: "perSecond", ours, peer: sqlite }
  }),
  ...(["Redis", "served", "Weft on PostgreSQL"] as const).flatMap((system) =>
    styles.flatMap((style) => [
      ...overNetwork(system, 1, style),
      ...overNetwork(system, 4, style),
      ...overNetwork(system, 4, style, true)
    ])
  ),
  ...withManyCallers("Weft on PostgreSQL"),
  ...overNetwork("served", 4, "functions"),
  ...overNetwork("served from PostgreSQL", 4, "functions")
]
