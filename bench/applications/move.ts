/**
 * Moves a file to PostgreSQL beside 500 commits a second. The peer is a backup and a restore beside the same writer.
 *
 * Measures the time, the peak memory and the pause of writes, for a million entries. Checks that the new location has
 * each entry, and each commit once.
 */
import { join } from "node:path"
import type { Measure, Subject, Workload } from "../lib.ts"
import { type Child, withChildren } from "../support/children.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import { onSystem } from "../support/systems.ts"
import type { Api, Settings } from "./moveChild.ts"

const program = join(import.meta.dirname, "moveChild.ts")

const subject = (name: string, how: "move" | "backUpAndRestore"): Subject => ({
  name,
  run: (_seconds, scale) =>
    onSystem({ system: "Weft on PostgreSQL" }, ({ address }) => {
      const entries = Math.ceil(1_000_000 * scale)
      const settings: Settings = { path: `${address.path}.weft`, to: postgresUrl(address.port), entries }
      const measure = async ([writer, mover]: ReadonlyArray<Child<Api>>): Promise<Measure> => {
        await writer!.call("load")
        await writer!.call("startWriting")
        const { millis, peakMegabytes } = await mover!.call(how)
        const { commits, ...writes } = await writer!.call("stopWriting")
        await mover!.call("check", how === "move" ? commits : null)
        return { value: millis * 1000, details: { peakMegabytes, ...writes } }
      }
      return withChildren({ program, settings, count: 2 }, measure)
    })
})

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "1,000,000 entries from a file to PostgreSQL, against a backup and a restore",
    unit: "micros",
    ours: subject("a move", "move"),
    peer: subject("a backup and a restore", "backUpAndRestore"),
    goal: 1 / 1.5,
    bounds: [{ of: "peakMegabytes", max: 400 }]
  }
]
