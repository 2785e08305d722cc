/** YCSB's workloads B, C and E on 100,000 records of 1 kB, by 16 callers in one process. Every write is synced. */
import { join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { rateOfCallers } from "../support/callers.ts"
import { type Child, withChildren } from "../support/children.ts"
import { onSystem, type System } from "../support/systems.ts"
import type { Api, Mix, Settings } from "./ycsbChild.ts"

export const RECORDS = 100_000

const withClient = <A>(settings: Settings, use: (client: Child<Api>) => Promise<A>): Promise<A> =>
  withChildren<Api, A>({ program: join(import.meta.dirname, "ycsbChild.ts"), settings, count: 1 }, ([one]) => use(one!))

/** Fills a file with records, and closes it. */
export const fillFile = (system: System, path: string, records: number): Promise<void> =>
  withClient({ system, path, port: 0, records }, async (client) => {
    await client.call("load")
    await client.call("check")
    await client.call("close")
  })

const subject = (system: System, mix: Mix): Subject => ({
  name: system,
  run: (seconds, scale) => {
    const records = Math.ceil(RECORDS * scale)
    // Filling the file of a served store directly saves time.
    const prepare = system === "served" ? (path: string) => fillFile("file", path, records) : undefined
    return onSystem({ system, prepare }, ({ address, counts }) =>
      withClient({ ...address, records }, async (client) => {
        if (prepare === undefined) await client.call("load")
        const measure = await rateOfCallers([(plan) => client.call("run", plan, mix)], counts, { seconds, scale })
        await client.call("check")
        return measure
      })
    )
  }
})

const mixes = [
  ["B", "95 % reads and 5 % updates"],
  ["C", "only reads"],
  ["E", "95 % short scans and 5 % inserts"]
] as const

export const workloads: ReadonlyArray<Workload> = (["file", "Redis", "served"] as const).flatMap((system) =>
  mixes.map(([mix, what]) => ({
    name: `${system}, ${mix}: ${what}`,
    unit: "perSecond",
    ours: subject(system, mix),
    peer: subject(system === "file" ? "SQLite" : "ioredis", mix)
  }))
)
