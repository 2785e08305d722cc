/**
 * Four processes update one cell of 1 kB, compared with one process alone. Commits are durable. No update may
 * be lost, and every process must get its share.
 */
import * as path from "node:path"
import * as Effect from "effect/Effect"
import type { Subject, Workload } from "../lib.ts"
import { counted, cell } from "./contendedChild.ts"
import { inDirectory, onFile } from "../support/disk.ts"
import { must } from "../support/peers.ts"
import { fairness, inProcesses, total } from "../support/processes.ts"

const PROCESSES = 4

const child = path.join(import.meta.dirname, "contendedChild.ts")

const contend = (processes: number, fibers: number): Subject => ({
  name: `${processes === 1 ? "one process" : `${processes} processes`}, ${fibers === 1 ? "one fiber" : `${fibers} fibers`} in each`,
  run: (seconds) =>
    inDirectory(async (directory) => {
      const file = path.join(directory, "desk.weft")
      await onFile(file, cell.set(counted(0)))
      const counts = await inProcesses(child, [file, String(fibers), String(seconds)], processes)
      const found = await onFile(
        file,
        Effect.map(cell.get, ({ n }) => n)
      )
      must(found > 0, "nothing was written")
      return {
        value: total(counts, "timed") / seconds,
        attempts: total(counts, "attempts") / total(counts, "all"),
        details: { fairness: fairness(counts), lostUpdates: total(counts, "all") - found }
      }
    })
})

const workload = (fibers: number): Workload => ({
  name: `${PROCESSES} processes on one cell of 1 kB, ${fibers === 1 ? "one fiber" : `${fibers} fibers`} in each`,
  unit: "perSecond",
  ours: contend(PROCESSES, fibers),
  limit: contend(1, fibers),
  bounds: [
    { of: "fairness", min: 0.3 },
    { of: "lostUpdates", max: 0 }
  ]
})

export const workloads: ReadonlyArray<Workload> = [workload(1), workload(16)]
