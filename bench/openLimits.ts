/**
 * Measures what limits on open workflow executions cost. Exits with 1 if a start with a key takes more than 1.5 times
 * the round trips or the time of a plain one, or if workflows without keys lose a twentieth against the last release.
 *
 * ```sh
 * node bench/openLimits.ts                    # takes minutes
 * node bench/openLimits.ts --scale 0.1 --reps 3
 * ```
 *
 * Each workload runs in a process of its own. Its store is in memory, behind the read cache of a store on a network,
 * but without delay. So the time is CPU time, of both the process and its store.
 *
 * Prints the round trips, commits, written bytes and CPU time of a start, with 100,000 open keys and with 10,000
 * executions behind one key.
 */
import { execFileSync } from "node:child_process"
import { parseArgs } from "node:util"
import { Effect, Layer, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { openProcess, remote } from "@weft/domain/test/FarStore"
import { current, type Release, releases, under } from "../test/releases/Release.ts"

const { values } = parseArgs({
  options: {
    scale: { type: "string", default: "1" },
    reps: { type: "string", default: "7" },
    workload: { type: "string" }
  }
})
const [scale, reps] = [Number(values.scale), Number(values.reps)]

const Plain = Workflow.make("Sync", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id })
const start = (workflow: typeof Plain) => (id: string) => workflow.execute({ id }, { discard: true })
const withKey = (keyOf: (id: string) => string) =>
  start(WeftWorkflow.withScheduling(Plain, ({ id }) => ({ open: { key: keyOf(id) } })))

/** `before` is the number of operations before the measured ones. */
const workloads = {
  "plain starts, after 100,000": { before: 100_000, operation: start(Plain) },
  "100,000 keys": { before: 100_000, operation: withKey((id) => `customer ${id}`) },
  "plain starts, after 10,000": { before: 10_000, operation: start(Plain) },
  "10,000 behind one key": { before: 10_000, operation: withKey(() => "customer") },
  "plain executions": { before: 2_000, operation: (id: string) => Plain.execute({ id }) }
}
type Name = keyof typeof workloads
type Figures = Record<"trips" | "commits" | "bytes" | "micros", number>

const batchSize = 500

const measure = Effect.fnUntraced(function* (name: Name) {
  const { before, operation } = workloads[name]
  const [server, counts] = [MemoryBackend.make(), { trips: 0, commits: 0, bytes: 0 }]
  let isCounting = false
  const commit: typeof server.commit = (requests) => {
    counts.commits += requests.length
    for (const write of isCounting ? requests.flatMap(({ writes }) => writes) : [])
      counts.bytes += ("key" in write ? write.key.length : 0) + ("value" in write ? write.value.bytes.length : 0)
    return server.commit(requests)
  }
  const route = { there: Effect.sync(() => void counts.trips++), back: Effect.void }
  const { run } = yield* openProcess(remote({ ...server, commit }, route))
  const worker = Plain.toLayer(() => Activity.make({ name: "step", execute: Effect.void }))
  const layer = Layer.provideMerge(name === "plain executions" ? worker : Layer.empty, WeftWorkflow.layer())
  let next = 0
  const batch = Effect.replicateEffect(
    Effect.suspend((): Effect.Effect<unknown, never, any> => operation(`${next++}`)),
    batchSize,
    { discard: true }
  )
  const program = Effect.gen(function* () {
    while (next < Math.max(2_000, before * scale)) yield* batch
    const times: Array<number> = []
    for (let rep = 0; rep < reps; rep++) {
      const from = process.threadCpuUsage()
      yield* batch
      const { system, user } = process.threadCpuUsage(from)
      times.push((system + user) / batchSize)
    }
    Object.assign(counts, { trips: 0, commits: 0 })
    isCounting = true
    yield* batch
    // Other load only adds time, so the best batch varies least.
    const micros = Math.min(...times)
    return {
      trips: counts.trips / batchSize,
      commits: counts.commits / batchSize,
      bytes: counts.bytes / batchSize,
      micros
    }
  })
  return yield* run(Effect.provide(program, layer))
}, Effect.scoped)

const figuresOf = (name: Name, release: Release = current): Figures => {
  const args = [import.meta.filename, ...process.argv.slice(2), "--workload", name]
  return JSON.parse(execFileSync(process.execPath, args, { ...under(release), encoding: "utf8" }))
}

const compare = (title: string, ours: Figures, other: Figures, limit: number): void => {
  const fields = ["trips", "commits", "bytes", "micros"] as const
  const cells = fields.map(
    (it) => `${it} ${ours[it].toFixed(1)} / ${other[it].toFixed(1)} = ${(ours[it] / other[it]).toFixed(2)}`
  )
  const isMet = ours.trips <= limit * other.trips && ours.micros <= limit * other.micros
  console.log(`${title}: ${isMet ? "within" : "ABOVE"} ${limit}\n  ${cells.join(", ")}`)
  if (!isMet) process.exitCode = 1
}

if (values.workload !== undefined)
  console.log(JSON.stringify(await Effect.runPromise(measure(values.workload as Name) as Effect.Effect<Figures>)))
else {
  const [few, earlier] = [figuresOf("plain starts, after 10,000"), releases[4]!]
  compare("100,000 keys / plain starts", figuresOf("100,000 keys"), figuresOf("plain starts, after 100,000"), 1.5)
  compare("10,000 behind one key / plain starts", figuresOf("10,000 behind one key"), few, 1.5)
  compare(`plain starts / ${earlier.name}`, few, figuresOf("plain starts, after 10,000", earlier), 1.05)
  compare(
    `plain executions / ${earlier.name}`,
    figuresOf("plain executions"),
    figuresOf("plain executions", earlier),
    1.05
  )
}
