/**
 * Lets processes fail at random moments, then checks the data. The last line is a report as JSON, with `--json` the only
 * one. The exit code is 1 if anything is wrong. All runs take `--seed`, and `--dir`, the folder for the files.
 *
 * These kill `--processes` processes that use one file:
 *
 *   npm run chaos -- file   [--kills 500] [--journal wal|rollback]
 *   npm run chaos -- locks  [--kills 150] [--pauses 150] [--histories 100000] [--lease 600] [--skewed]
 *   npm run chaos -- tuples [--kills 40] [--tuples 20000]
 *
 * `--pauses` pauses processes beyond their lease of `--lease` milliseconds. `--skewed` changes the wall clocks of half of
 * the processes with Debian's `faketime`.
 *
 * These start a Raft cluster of `--nodes` nodes:
 *
 *   npm run chaos -- servers [--minutes 10] [--faults N] [--report FILE] [--lease 10000] [--max-stall MILLIS]
 *   npm run chaos -- raft    [--minutes 10] [--faults N] [--report FILE]
 *
 * `servers` kills, pauses and partitions one server after the other, while clients work. It also fails if a fault stalls
 * a client for longer than its lease or `--max-stall`. `raft` has no clients, but several faults at once, and disks that
 * are corrupted, full or hung. `--faults` ends a run after so many faults of each kind. `--report` writes a web page.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { parseArgs } from "node:util"
import { Effect } from "effect"
import * as File from "../packages/backends/test/file/chaos/chaos.ts"
import * as Locks from "../packages/backends/test/file/lockChaos/chaos.ts"
import { table } from "../packages/server/src/cli/output.ts"
import * as Tuples from "../test/tuples/chaos/chaos.ts"
import * as Clusters from "./chaos/clusters.ts"
import { type Findings, reportPage } from "./chaos/reportPage.ts"

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: {
    kills: { type: "string" },
    seed: { type: "string", default: "1" },
    processes: { type: "string", default: "4" },
    dir: { type: "string", default: os.tmpdir() },
    journal: { type: "string", default: "wal" },
    histories: { type: "string", default: "100000" },
    pauses: { type: "string", default: "150" },
    lease: { type: "string" },
    skewed: { type: "boolean", default: false },
    tuples: { type: "string", default: "20000" },
    nodes: { type: "string", default: "3" },
    minutes: { type: "string" },
    faults: { type: "string" },
    "max-stall": { type: "string" },
    report: { type: "string" },
    json: { type: "boolean", default: false }
  }
})

let printed = performance.now()
/** Prints the progress at most once a second. */
const progress = (text: string): void => {
  if (values.json || performance.now() - printed < 1000) return
  printed = performance.now()
  process.stderr.write(`\r${text} `)
}

const common = { seed: Number(values.seed), processes: Number(values.processes) }

/** Runs on a cluster, and shows what it has found. */
const onCluster = async (directory: string, run: (options: Clusters.Run) => Promise<Findings>) => {
  // The run must end its processes itself, because a paused process does not react to Ctrl-C.
  const interruption = new AbortController()
  process.once("SIGINT", () => interruption.abort())
  const findings = await run({
    directory,
    seed: common.seed,
    nodes: Number(values.nodes),
    millis: Number(values.minutes ?? (values.faults === undefined ? 10 : Infinity)) * 60_000,
    faultsPerKind: Number(values.faults ?? Infinity),
    signal: interruption.signal
  })
  const { timeline: _, ...report } = findings.report
  if (values.report !== undefined)
    fs.writeFileSync(values.report, reportPage(findings, `${values.nodes} nodes, seed ${common.seed}`))
  if (!values.json) {
    console.log(`\n${table(findings.rows)}\n\n${findings.totals}`)
    if (report.wrong.length === 0) console.log(findings.verdict)
  }
  return report
}

const runs: Readonly<Record<string, (directory: string) => Promise<{ readonly wrong: ReadonlyArray<string> }>>> = {
  file: (directory) =>
    File.chaos({
      ...common,
      file: path.join(directory, "desk.weft"),
      journal: values.journal === "rollback" ? "rollback" : "wal",
      kills: Number(values.kills ?? 500),
      progress: (kills, acknowledged) => progress(`${kills} killed, ${acknowledged} commits acknowledged`)
    }),
  locks: (directory) =>
    Locks.chaos({
      ...common,
      file: path.join(directory, "desk.weft"),
      histories: Number(values.histories),
      kills: Number(values.kills ?? 150),
      pauses: Number(values.pauses),
      fibers: 8,
      leaseMillis: Number(values.lease ?? 600),
      skewed: values.skewed,
      progress: ({ done, kills, pauses }) => progress(`${done} histories, ${kills} killed, ${pauses} paused`)
    }),
  tuples: (directory) =>
    Effect.runPromise(
      Tuples.chaos({
        ...common,
        directory,
        tuples: Number(values.tuples),
        kills: Number(values.kills ?? 40),
        progress: (out, kills) => progress(`${out} tuples, ${kills} killed`)
      })
    ),
  servers: (directory) => {
    let faults = 0
    const afterFault = () => progress(`${++faults} faults`)
    const leaseMillis = values.lease === undefined ? undefined : Number(values.lease)
    const maxStallMillis = Number(values["max-stall"] ?? Infinity)
    return onCluster(directory, (run) => Clusters.servers({ ...run, leaseMillis, afterFault }, maxStallMillis))
  },
  raft: (directory) => onCluster(directory, Clusters.raft)
}

const run = runs[positionals[0] ?? ""]
if (run === undefined) throw new Error(`npm run chaos -- ${Object.keys(runs).join("|")}`)
const directory = fs.mkdtempSync(path.join(values.dir, "weft-chaos-"))
try {
  const report = await run(directory)
  const given = process.argv.slice(2).join(" ")
  const replay = given.includes("--seed") ? given : `${given} --seed ${common.seed}`
  if (!values.json) console.log(`\nreplay: npm run chaos -- ${replay}`)
  console.log(JSON.stringify({ seed: common.seed, ...report }))
  process.exitCode = report.wrong.length === 0 ? 0 : 1
} finally {
  fs.rmSync(directory, { recursive: true, force: true })
}
