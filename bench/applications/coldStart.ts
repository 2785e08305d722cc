/**
 * A serverless function: a new process adds one job to a queue on Redis. The figure is the time from its start to the
 * commit. Weft's packages are the built ones, and Node keeps no compiled code. A bundle is minified by esbuild.
 *
 * Checks that no job is lost.
 */
import { strict as assert } from "node:assert"
import { execFileSync } from "node:child_process"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { banner, Project } from "../../test/bundle/Project.ts"
import { median, type Parts, type Workload } from "../lib.ts"
import { range } from "../support/callers.ts"
import { now } from "../support/counts.ts"
import { onSystem } from "../support/systems.ts"

const STARTS = 3

/** Each program has `url`, and calls `committed` with a function that counts the jobs. */
const frame = `const url = process.env.WEFT_STORE
const committed = async (count) => {
  const at = Number(process.hrtime.bigint()) / 1e6
  console.log(JSON.stringify({ at, jobs: await count() }))
  process.exit(0)
}`

const withWeft = (backend: string): string => `
const mails = DJobs.make("mails", { value: Schema.Struct({ to: Schema.String }) })
const runtime = ManagedRuntime.make(Store.layer(${backend}))
await runtime.runPromise(mails.add({ to: "someone@example.org" }))
await committed(() => runtime.runPromise(Effect.map(mails.counts, ({ waiting }) => waiting)))`

const asInGuide = `import { Effect, ManagedRuntime, Schema } from "effect"
import { DJobs, Store } from "@weft/domain"
import * as Backends from "@weft/backends/Backends"
${withWeft("Backends.layerConfig()")}`

const byModules = `import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Schema from "effect/Schema"
import * as DJobs from "@weft/domain/DJobs"
import { Store } from "@weft/domain/Store"
import * as RedisBackend from "@weft/backends/RedisBackend"
${withWeft("RedisBackend.layer({ url })")}`

const withBullMq = `import { Queue } from "bullmq"
import { Redis } from "ioredis"
const mails = new Queue("mails", { connection: new Redis(url) })
await mails.add("mail", { to: "someone@example.org" })
await committed(() => mails.getWaitingCount())`

const measuring = (program: string) => (): Promise<Parts> =>
  onSystem({ system: "Redis", appendfsync: "everysec" }, async ({ address }) => {
    const project = new Project()
    try {
      project.install(["effect", "@redis/client", "@weft/domain", "@weft/raft", "@weft/backends"])
      project.install(["bullmq", "ioredis"], project.folder, join(import.meta.dirname, ".."))
      const plain = join(project.folder, "addJob.js")
      writeFileSync(plain, `${frame}\n${program}`)
      const bundled = await project.bundle(plain, { format: "esm", banner, minify: true })
      const env = { WEFT_STORE: `redis://127.0.0.1:${address.port}` }
      let added = 0
      const micros = (file: string): number => {
        const start = now()
        const printed = execFileSync(process.execPath, [file], { env, encoding: "utf8" })
        const { at, jobs }: { readonly at: number; readonly jobs: number } = JSON.parse(/^{"at".*/m.exec(printed)![0])
        assert.equal(jobs, ++added, "A job was lost")
        return (at - start) * 1000
      }
      // The first start also creates the queue.
      micros(bundled)
      const measure = (file: string) => ({ value: median(range(STARTS).map(() => micros(file))) })
      return { plain: measure(plain), bundled: measure(bundled) }
    } finally {
      project.remove()
    }
  })

const bullMq = measuring(withBullMq)

const importing = (name: string, program: string, goals: Readonly<Record<string, number>>): ReadonlyArray<Workload> => {
  const run = measuring(program)
  return ["plain", "bundled"].map((part) => ({
    name: `Redis, ${name}, ${part}`,
    unit: "micros",
    ours: { name: "DJobs", run, part },
    peer: { name: "BullMQ", run: bullMq, part },
    goal: goals[part]
  }))
}

export const workloads: ReadonlyArray<Workload> = [
  ...importing("the guide's imports", asInGuide, { plain: 0.45, bundled: 0.75 }),
  ...importing("single modules", byModules, {})
]
