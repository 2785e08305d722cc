/** TPC-C's new-order and payment by 16 terminals without think time. Every commit is synced. */
import { join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { type Plan, rateOfCallers } from "../support/callers.ts"
import { type Child, withChildren } from "../support/children.ts"
import { onSystem, type Options, type WeftSystem } from "../support/systems.ts"
import type { Api, Settings } from "./ordersChild.ts"
import { checkConsistency } from "./ordersModel.ts"
import type { Style } from "./ordersWeft.ts"

const program = join(import.meta.dirname, "ordersChild.ts")

const subject = (name: string, options: Options, count: number, style: Style = "plain"): Subject => ({
  name,
  run: (seconds, scale) =>
    onSystem(options, ({ address, counts }) => {
      const settings: Settings = { ...address, style }
      return withChildren({ program, settings, count }, async (children: ReadonlyArray<Child<Api>>) => {
        const first = children[0]!
        await first.call("load")
        const processes = children.map((child) => (plan: Plan) => child.call("run", plan))
        const measure = await rateOfCallers(processes, counts, { seconds, scale })
        const acknowledged = await Promise.all(children.map((child) => child.call("acknowledged")))
        checkConsistency(await first.call("totals"), acknowledged)
        return measure
      })
    })
})

const onFile = (style: Style): Workload => ({
  name: `file, ${style}`,
  unit: "perSecond",
  ours: subject("Weft", { system: "file" }, 1, style),
  peer: subject("SQLite by hand", { system: "SQLite" }, 1)
})

const overNetwork = (system: WeftSystem, processes: number, style: Style): Workload => ({
  name: `${system}, 1 ms each way, ${processes === 1 ? "1 process" : `${processes} processes`}, ${style}`,
  unit: "perSecond",
  ours: subject("Weft", { system, delayMillis: 1 }, processes, style),
  peer: subject("PostgreSQL, serializable", { system: "PostgreSQL", delayMillis: 1 }, processes)
})

const styles = ["plain", "tuned"] as const

export const workloads: ReadonlyArray<Workload> = [
  ...styles.map(onFile),
  ...(["Redis", "served", "Weft on PostgreSQL"] as const).flatMap((system) =>
    [1, 4].flatMap((processes) => styles.map((style) => overNetwork(system, processes, style)))
  )
]
