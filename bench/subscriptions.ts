/**
 * Compares what a message costs a subscription's worker here and in another clone, whose packages must be installed.
 * Exits with 1 if it takes more reads or commits here, or a twentieth more CPU time.
 *
 * ```sh
 * node bench/subscriptions.ts ../weft-main --reps 5
 * ```
 *
 * The worker has no `retry`. It runs in memory, on a simulated remote store, and in a typed client.
 */
import { execFileSync } from "node:child_process"
import { join, resolve } from "node:path"
import { parseArgs } from "node:util"

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: { reps: { type: "string", default: "5" }, messages: { type: "string", default: "5000" } }
})
if (positionals[0] === undefined) throw new Error("Name the folder of another clone")
const clones = { here: resolve(import.meta.dirname, ".."), other: resolve(positionals[0]) }

interface Cost {
  readonly cpuMicros: number
  readonly reads: number
  readonly commits: number
}

const measure = (folder: string, place: string): Cost => {
  const redirect = `--import=${import.meta.resolve("../test/releases/redirectWeft.ts")}`
  const args = [redirect, join(import.meta.dirname, "servers/subscriptionsChild.ts"), place, values.messages]
  return JSON.parse(
    String(execFileSync(process.execPath, args, { env: { ...process.env, WEFT_RELEASE_FOLDER: folder } }))
  )
}

const cheapest = (costs: ReadonlyArray<Cost>): Cost => costs.reduce((a, b) => (b.cpuMicros < a.cpuMicros ? b : a))

for (const place of ["memory", "remote store", "typed client"]) {
  // The clones take turns, so that a busy machine affects both alike.
  const runs = Array.from({ length: Number(values.reps) }, () => [
    measure(clones.here, place),
    measure(clones.other, place)
  ])
  const [here, other] = [cheapest(runs.map((run) => run[0]!)), cheapest(runs.map((run) => run[1]!))]
  const ratio = here.cpuMicros / other.cpuMicros
  console.log(`${place}: ${ratio.toFixed(3)} times the CPU time`)
  console.table({ here, other })
  if (ratio > 1.05 || here.reads > other.reads || here.commits > other.commits) process.exitCode = 1
}
