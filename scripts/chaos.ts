/**
 * Kills processes at random moments while they use one file, then checks the data. The last line is a report as JSON, with
 * `--json` the only one. The exit code is 1 if anything is wrong. `weft chaos --disks` does the same with nodes of a cluster.
 *
 *   npm run chaos -- file   [--kills 500] [--journal wal|rollback]
 *   npm run chaos -- locks  [--kills 150] [--pauses 150] [--histories 100000] [--lease 600] [--skewed]
 *   npm run chaos -- tuples [--kills 40] [--tuples 20000]
 *
 * All take `--seed`, `--processes`, and `--dir`, the folder for the files. `--pauses` pauses processes beyond their lease of
 * `--lease` milliseconds. `--skewed` changes the wall clocks of half of the processes with Debian's `faketime`.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { parseArgs } from "node:util"
import { Effect } from "effect"
import * as File from "../packages/backends/test/file/chaos/chaos.ts"
import * as Locks from "../packages/backends/test/file/lockChaos/chaos.ts"
import * as Tuples from "../test/tuples/chaos/chaos.ts"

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
    lease: { type: "string", default: "600" },
    skewed: { type: "boolean", default: false },
    tuples: { type: "string", default: "20000" },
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
      leaseMillis: Number(values.lease),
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
    )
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
