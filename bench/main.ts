/**
 * `npm run bench -- NAME... [--json] [--reps 3] [--seconds 1] [--scale 1] [--workload TEXT]... [--goals] [--published]`:
 * runs benchmarks (`all` runs every one) and prints a table, or one JSON object per line.
 * The exit code is 1 if a result misses its floor or bound. `--list` lists them.
 *
 * Each figure is the median of the repetitions, with its range. Each subject of a repetition runs in processes of its own.
 */
import { spawnSync } from "node:child_process"
import { cpus, loadavg } from "node:os"
import { parseArgs } from "node:util"
import { missing } from "../packages/backends/test/services/kit.ts"
import { type Benchmark, benchmarks } from "./benchmarks.ts"
import { installPeers } from "./install.ts"
import { keep, lastOf } from "./latest.ts"
import type { Measure, Part, Parts, Subject, Workload } from "./lib.ts"
import { isPublished } from "./published.ts"
import { changeLine, collect, passes, table, type Repetition } from "./report.ts"
import { withCompileCache } from "./support/children.ts"

/** Time limit for one subject in seconds, including warm-up and preparation. Adding a million jobs takes minutes. */
const MAX_SUBJECT_SECONDS = 600

/** Results of fewer repetitions are not kept. */
const MIN_KEPT_REPS = 3

const { positionals, values: options } = parseArgs({
  options: {
    workload: { type: "string", multiple: true, default: [""] },
    goals: { type: "boolean", default: false },
    published: { type: "boolean", default: false },
    json: { type: "boolean", default: false },
    list: { type: "boolean", default: false },
    reps: { type: "string", default: "3" },
    seconds: { type: "string", default: "1" },
    scale: { type: "string", default: "1" },
    /** Internal: `benchmark/workload/subject` to measure in this process. */
    subject: { type: "string" }
  },
  allowPositionals: true
})

const fail = (message: string): never => {
  console.error(message)
  return process.exit(2)
}

const list = Object.entries(benchmarks)
  .map(([name, { needs = [], title }]) => {
    const packages = needs.flatMap((needed) => needed.packages).join(", ")
    return `  ${name.padEnd(18)} ${title}${packages === "" ? "" : ` (needs ${packages})`}`
  })
  .join("\n")

const benchmarkOf = (name: string): Benchmark =>
  benchmarks[name] ?? fail(`There is no benchmark "${name}". There are:\n${list}`)

type Role = "ours" | "peer" | "limit"

const run = (subject: Subject | Part) => subject.run(Number(options.seconds), Number(options.scale))

/** In the child process: measures one subject and prints the result. */
const measureHere = async (address: string): Promise<void> => {
  const [id, workload, role] = JSON.parse(address) as readonly [string, number, Role]
  const { load } = benchmarkOf(id)
  const subject = (await load())[workload]?.[role]
  if (subject === undefined) return fail(`no subject ${address}`)
  process.stdout.write(`${JSON.stringify(await run(subject))}\n`)
  // Exit explicitly, because a layer may keep the process alive.
  process.exit(0)
}

/** In the parent: starts a process for one subject. If it fails, the benchmark fails. */
const measureApart = (id: string, workload: number, role: Role): unknown => {
  const address = JSON.stringify([id, workload, role])
  const { signal, status, stderr, stdout } = spawnSync(
    process.execPath,
    ["--expose-gc", import.meta.filename, "--subject", address, "--seconds", options.seconds, "--scale", options.scale],
    { env: withCompileCache, encoding: "utf8", timeout: MAX_SUBJECT_SECONDS * 1000, maxBuffer: 1 << 26 }
  )
  if (status !== 0)
    throw new Error(`subject ${address} ended with ${signal ?? `exit code ${status}`}:\n${stderr.slice(-4000)}`)
  return JSON.parse(stdout.trim().split("\n").at(-1)!)
}

type Chosen = ReadonlyArray<readonly [index: number, Workload]>

/** Measures each workload once. Workloads that have the same subject share its figure. */
const repeat = async (id: string, chosen: Chosen): Promise<ReadonlyArray<Repetition>> => {
  const { isApplication = false } = benchmarkOf(id)
  const returned = new Map<unknown, unknown>()
  const measure = async (subject: Subject | Part, index: number, role: Role): Promise<Measure> => {
    if (!returned.has(subject.run))
      returned.set(subject.run, isApplication ? await run(subject) : measureApart(id, index, role))
    // A child prints what `run` returns.
    return "part" in subject
      ? (returned.get(subject.run) as Parts)[subject.part]!
      : (returned.get(subject.run) as Measure)
  }
  const repetitions: Array<Repetition> = []
  for (const [index, { limit, ours, peer }] of chosen) {
    repetitions.push({
      ours: await measure(ours, index, "ours"),
      ...(peer && { peer: await measure(peer, index, "peer") }),
      ...(limit && { limit: await measure(limit, index, "limit") })
    })
  }
  return repetitions
}

const isChosen = (id: string, { goal, name }: Workload): boolean =>
  options.workload.some((text) => name.includes(text)) &&
  (!options.goals || goal !== undefined) &&
  (!options.published || isPublished({ benchmark: id, workload: name }))

/** Repetitions are the outer loop, so that a shared subject alternates with all the others. */
const runBenchmark = async (name: string, workloads: ReadonlyArray<Workload>): Promise<boolean> => {
  const { prepare, title } = benchmarkOf(name)
  const [start, reps] = [performance.now(), Number(options.reps)]
  if (!options.json) console.log(`\n${name}: ${title}`)
  await prepare?.()
  const chosen = [...workloads.entries()].filter(([, workload]) => isChosen(name, workload))
  const repetitions: Array<ReadonlyArray<Repetition>> = []
  while (repetitions.length < reps) repetitions.push(await repeat(name, chosen))
  const machine = { seconds: Number(options.seconds), load: loadavg()[0]!, cores: cpus().length }
  const results = chosen.map(([, workload], i) =>
    collect(
      name,
      workload,
      repetitions.map((each) => each[i]!),
      machine
    )
  )
  for (const result of results)
    console.log(options.json ? JSON.stringify(result) : table(result) + changeLine(result, lastOf(result)))
  if (!options.json) console.log(`  took ${Math.round((performance.now() - start) / 1000)} s`)
  if (Number(options.scale) === 1 && reps >= MIN_KEPT_REPS) keep(results)
  return results.every(passes)
}

// At a time limit, exit normally. Only then are the servers ended.
process.once("SIGTERM", () => process.exit(1))
if (options.subject !== undefined) await measureHere(options.subject)
if (options.list || positionals.length === 0) {
  console.log(
    `npm run bench -- NAME... | all [--json] [--reps 3] [--seconds 1] [--scale 1] [--workload TEXT]... [--goals] [--published]\n${list}`
  )
  process.exit(0)
}
for (const name of ["reps", "seconds", "scale"] as const) {
  if (!(Number(options[name]) > 0)) fail(`--${name} must be a number above 0, but is "${options[name]}".`)
}
const loaded = new Map<string, ReadonlyArray<Workload>>()
for (const name of positionals.includes("all") ? Object.keys(benchmarks) : positionals) {
  const workloads = await benchmarkOf(name).load()
  if (workloads.some((workload) => isChosen(name, workload))) loaded.set(name, workloads)
}
if (loaded.size === 0) fail("No workload of these benchmarks fits --workload, --goals and --published.")
const lacking = [...loaded.keys()].flatMap((name) =>
  (benchmarkOf(name).needs ?? []).flatMap((needed) => missing(needed) ?? []).map((reason) => `${name}: ${reason}`)
)
if (lacking.length > 0) fail(`${lacking.join("\n")}\nInstall these packages, or name other benchmarks.`)
installPeers()
let allOk = true
for (const [name, workloads] of loaded) allOk = (await runBenchmark(name, workloads)) && allOk
// Exit explicitly, because a client of a subject may keep the process alive.
process.stdout.write("", () => process.exit(allOk ? 0 : 1))
