/**
 * Measures each kind of collection at its usual size and at ten times that: on a store, through a typed client and in
 * the CLI. Prints the ratios of the CPU times. growth/README.md explains the method.
 *
 * ```sh
 * node bench/growth.ts                         # all, on a file
 * node bench/growth.ts queue "dead jobs"       # the subjects whose names match one of these patterns
 * node bench/growth.ts map --way CLI --scale 10 --times
 * node bench/growth.ts --store 'redis://127.0.0.1?namespace=NAME'   # each store replaces NAME, and is not removed
 * ```
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
import { parseArgs } from "node:util"
import { Array, Context, Effect, Layer, References, Scope } from "effect"
import { SocketServer } from "effect/socket"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { runWeft } from "../packages/server/test/support/runWeft.ts"
import type { Input, Row, Step, Subject } from "./growth/Subject.ts"
import { table } from "./growth/table.ts"
import { median } from "./lib.ts"

const allWays = ["store", "client", "CLI"] as const
type Way = (typeof allWays)[number]

const { positionals, values: options } = parseArgs({
  allowPositionals: true,
  options: {
    store: { type: "string" },
    way: { type: "string", multiple: true, default: [...allWays] },
    scale: { type: "string", default: "1" },
    runs: { type: "string", default: "5" },
    times: { type: "boolean", default: false }
  }
})
const ways = allWays.filter((way) => options.way.includes(way))
const subjects = table.filter(({ name }) => positionals.length === 0 || positionals.some((each) => name.match(each)))
if (ways.length === 0) throw new Error(`--way is one of ${allWays.join(", ")}`)
if (subjects.length === 0) throw new Error(`The subjects are: ${table.map(({ name }) => name).join("; ")}`)

/** The highest ratios that meet the goal. */
const goals = { call: 3, job: 15 }
/** How often a call runs. A command opens the store each time, and so takes far longer. */
const repetitions = { store: 21, client: 21, CLI: 5 }

const directory = mkdtempSync(join(tmpdir(), "weft-growth-"))
let stores = 0

const cpuMillisOf = Effect.fnUntraced(function* (step: Step) {
  const before = process.cpuUsage()
  yield* step
  const { system, user } = process.cpuUsage(before)
  return (system + user) / 1_000
})

const runCommand = (url: string, command: string, input: Input): Step =>
  Effect.promise(async () => {
    const args = command.split(" ").map((word) => word.replace(/\$(\w+)/, (_, name: keyof Input) => `${input[name]}`))
    const { errors, exitCode } = await runWeft({ WEFT_STORE: url })(...args)
    // With 3, `weft problems` has found some.
    if (exitCode !== 0 && exitCode !== 3) throw new Error(`weft ${args.join(" ")}: ${errors}`)
  })

/** Opens a new store for n items. Returns functions that measure on it, until the scope closes. */
const open = Effect.fnUntraced(function* (subject: Subject, way: Way, n: number) {
  const name = `${basename(directory).replaceAll("-", "_").toLowerCase()}_${stores++}`
  const url = options.store?.replace("NAME", name) ?? `file:${join(directory, name)}.weft`
  const store = Store.layer(Backends.layer(url))
  const api = subject.api ?? {}
  const fixed = { n, all: Array.range(0, n - 1), file: join(directory, `${name}.out`), one: 0, fresh: n, server: "" }
  const beside = Layer.merge(StoreServer.layerWith(api, { port: 0, rawStore: true }), subject.layer ?? Layer.empty)
  const local = yield* Layer.build(Layer.fresh(Layer.provideMerge(beside, store)))
  const server = `weft://${Context.get(local, SocketServer.SocketServer).address}`
  const services: Context.Context<never> = way === "client" ? yield* Layer.build(Client.layer(api, server)) : local
  const handles = way === "client" ? Collections.remote(api) : api
  const held = yield* Scope.fork(yield* Effect.scope)
  const measure = (step: Step) => cpuMillisOf(Effect.provide(Scope.provide(step, held), services))
  const fill = Effect.suspend(() => measure(subject.fill(handles, fixed)))
  return {
    fill,
    run: ([call, command]: Row<unknown>, repetition: number) => {
      const one = Math.floor((n * (repetition + 1)) / (repetitions[way] + 1))
      const input = { ...fixed, server, one, fresh: n + 1 + repetition }
      const row = measure(way === "CLI" ? runCommand(url, command!, input) : call!(handles, input))
      return subject.expires ? Effect.andThen(fill, Effect.delay(row, 2)) : row
    }
  }
})

interface Result {
  readonly way: Way
  readonly row: string
  readonly kind: keyof typeof goals
  readonly usual: number
  readonly large: number
}

/** The sizes take turns, so that they meet the same compiled code. The first store only warms that code up. */
const measureSubject = Effect.fnUntraced(function* (subject: Subject, way: Way) {
  const n = Math.round(subject.size * Number(options.scale))
  const trials = yield* Effect.forEach([n, 10 * n, n], (size) => open(subject, way, size))
  const results: Array<Result> = []
  if (!subject.expires) {
    const [, large, usual] = yield* Effect.forEach(trials, ({ fill }) => fill)
    if (way !== "CLI") results.push({ way, row: "fill", kind: "job", usual: usual!, large: large! })
  }
  for (const kind of ["call", "job"] as const)
    for (const [name, row] of Object.entries(subject[`${kind}s`] ?? {})) {
      if (row[way === "CLI" ? 1 : 0] === undefined) continue
      const rounds = yield* Effect.forEach(Array.range(0, kind === "call" ? repetitions[way] - 1 : 0), (repetition) =>
        Effect.forEach(kind === "call" ? trials.slice(1) : trials, ({ run }) => run(row, repetition))
      )
      const [large, usual] = [-2, -1].map((at) => median(rounds.map((round) => round.at(at)!)))
      results.push({ way, row: name, kind, usual: usual!, large: large! })
    }
  return results
}, Effect.scoped)

const missesGoal = ({ kind, large, usual }: Result): boolean => large / usual > goals[kind]

/**
 * A garbage collection or a compilation can double the time of a short job. So a subject that misses a goal runs again,
 * and each size keeps its least time.
 */
const measureUntilSure = Effect.fnUntraced(function* (subject: Subject, way: Way) {
  let best = yield* measureSubject(subject, way)
  for (let runs = 1; runs < Number(options.runs) && best.some(missesGoal); runs++)
    best = Array.zipWith(best, yield* measureSubject(subject, way), (one, other) => ({
      ...one,
      usual: Math.min(one.usual, other.usual),
      large: Math.min(one.large, other.large)
    }))
  return best
})

const cellOf = (result: Result): string => {
  const { large, row, usual } = result
  const ratio = `${row} ${(large / usual).toFixed(large / usual < 10 ? 1 : 0)}`
  const times = options.times ? ` (${usual.toPrecision(3)} to ${large.toPrecision(3)} ms)` : ""
  return (missesGoal(result) ? `**${ratio}**` : ratio) + times
}

const program = Effect.gen(function* () {
  console.log("| subject | usual size | way | single calls | whole jobs |\n| --- | --- | --- | --- | --- |")
  for (const subject of subjects)
    for (const way of ways.filter((way) => way !== "client" || subject.api !== undefined)) {
      const results = yield* measureUntilSure(subject, way)
      const cells = ["call", "job"].map((kind) =>
        results.flatMap((result) => (result.kind === kind ? cellOf(result) : [])).join(", ")
      )
      const size = Math.round(subject.size * Number(options.scale)).toLocaleString("en")
      if (cells.join("") !== "") console.log(`| ${[subject.name, size, way, ...cells].join(" | ")} |`)
    }
})

// The cast is right: `open` provides what the steps need. Failed handlers would fill the output with warnings.
await Effect.runPromise(
  Effect.provideService(program as Effect.Effect<void, unknown>, References.MinimumLogLevel, "None")
).finally(() => rmSync(directory, { recursive: true }))
