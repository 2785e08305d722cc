/** Loads a file in synced batches of 1,000, beside SQLite. Then a new process scans it and checks the entries. */
import { readdirSync, statSync } from "node:fs"
import { dirname, join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { type Child, withChildren } from "../support/children.ts"
import { onSystem, type System } from "../support/systems.ts"
import type { Api, Settings } from "./bulkChild.ts"
import { fillFile, RECORDS } from "./ycsb.ts"

/** The size of a database with all files beside it. */
const bytesOf = (path: string): number =>
  readdirSync(dirname(path), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .reduce((bytes, { name, parentPath }) => bytes + statSync(join(parentPath, name)).size, 0)

const inNewProcess = (settings: Settings, step: keyof Api) =>
  withChildren(
    { program: join(import.meta.dirname, "bulkChild.ts"), settings, count: 1 },
    ([child]: ReadonlyArray<Child<Api>>) => child!.call(step)
  )

const loading =
  (count: number, hasIndex: boolean) =>
  (system: System): Subject => ({
    name: system,
    run: (_seconds, scale) =>
      onSystem({ system }, async ({ address }) => {
        const settings = { ...address, entries: Math.ceil(count * scale), hasIndex }
        const { cpuSeconds, ...load } = await inNewProcess(settings, "load")
        const fileBytesPerEntry = bytesOf(address.path) / settings.entries
        const scan = await inNewProcess(settings, "scan")
        return { value: cpuSeconds, details: { ...load, fileBytesPerEntry, scanCpuSeconds: scan.cpuSeconds } }
      })
  })

const largeValues = (system: System): Subject => ({
  name: system,
  run: (_seconds, scale) =>
    onSystem({ system }, async ({ address: { path } }) => {
      const records = Math.ceil(RECORDS * scale)
      await fillFile(system, path, records)
      return { value: bytesOf(path) / records }
    })
})

const besideSqlite = (subject: (system: System) => Subject) => ({ ours: subject("file"), peer: subject("SQLite") })

export const workloads: ReadonlyArray<Workload> = [
  { name: "1,000,000 small entries", unit: "cpuSeconds", ...besideSqlite(loading(1_000_000, false)) },
  { name: "200,000 small entries with an index", unit: "cpuSeconds", ...besideSqlite(loading(200_000, true)) },
  { name: "file size of a record of 1 kB", unit: "bytes", ...besideSqlite(largeValues) }
]
