/**
 * Jobs that are added, taken and acknowledged, each durable. `DQueue` and `DJobs` on a file beside BullMQ on a Redis
 * server that syncs its file before each reply. On both sides 64 callers add one job at a time while 64 handlers work. The
 * second workload gives the jobs priorities, and retries those that fail.
 */
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { type Job, Queue, Worker } from "bullmq"
import * as DJobs from "@weft/domain/DJobs"
import * as DQueue from "@weft/domain/DQueue"
import type { Subject, Workload } from "../lib.ts"
import { inDirectory, onFile } from "../support/disk.ts"
import { must } from "../support/peers.ts"
import { onServer } from "../servers/redis.ts"

const HANDLERS = 64
const JOBS_A_ROUND = 2_048
const WARM_UP_SECONDS = 4

/** Jobs a second, over rounds that each return when the last job has been acknowledged. */
const rate = async (round: () => Promise<unknown>, seconds: number): Promise<number> => {
  const loop = async (until: number): Promise<number> => {
    const from = performance.now()
    let jobs = 0
    while (performance.now() - from < until * 1000) {
      await round()
      jobs += JOBS_A_ROUND
    }
    return (jobs / (performance.now() - from)) * 1000
  }
  await loop(WARM_UP_SECONDS)
  return loop(seconds)
}

const each = Array.from({ length: HANDLERS }, (_, i) => i)
const share = JOBS_A_ROUND / HANDLERS

const ours: Subject = {
  name: "DQueue on a file",
  run: (seconds) =>
    inDirectory((directory) => {
      const queue = DQueue.make("jobs", { value: Schema.Int })
      let done = 0
      const add = Effect.forEach(Array.from({ length: share }), (_, i) => queue.offer(i), { discard: true })
      const handle = Effect.forEach(
        Array.from({ length: share }),
        () => queue.process(() => Effect.sync(() => void done++)),
        { discard: true }
      )
      const round = Effect.all([...each.map(() => add), ...each.map(() => handle)], {
        concurrency: "unbounded",
        discard: true
      })
      const program = Effect.gen(function* () {
        const context = yield* Effect.context<never>()
        let rounds = 0
        const run = () => Effect.runPromiseWith(context)(round as Effect.Effect<void>).then(() => rounds++)
        const value = yield* Effect.promise(() => rate(run, seconds))
        must(done === rounds * JOBS_A_ROUND, `${done} jobs were done of ${rounds * JOBS_A_ROUND}`)
        must((yield* queue.size) === 0, "jobs are left")
        return { value }
      })
      return onFile(path.join(directory, "jobs.weft"), program)
    })
}

/** Each job with a multiple of this number fails at its first attempt, and is retried at once. */
const FAILS_EVERY = 32
const PRIORITIES = 8

const full: Subject = {
  name: "DJobs on a file",
  run: (seconds) =>
    inDirectory((directory) => {
      const jobs = DJobs.make("jobs", { value: Schema.Int, retry: Schedule.recurs(3) })
      let left = 0
      let finished = (): void => {}
      const handler = (i: number, { attempts }: { readonly attempts: number }) => {
        if (i % FAILS_EVERY === 0 && attempts === 1) return Effect.fail("the first attempt fails")
        return Effect.sync(() => {
          if (--left === 0) finished()
        })
      }
      const add = Effect.forEach(
        Array.from({ length: share }, (_, i) => i + 1),
        (i) => jobs.add(i, { priority: (i % PRIORITIES) + 1 }),
        { discard: true }
      )
      const adding = Effect.all(
        each.map(() => add),
        { concurrency: "unbounded", discard: true }
      )
      const program = Effect.gen(function* () {
        const context = yield* Effect.context<never>()
        const worker = yield* Effect.forkChild(jobs.worker(handler, { concurrency: HANDLERS }))
        const round = async (): Promise<void> => {
          left = JOBS_A_ROUND
          const all = new Promise<void>((resolve) => (finished = resolve))
          await Effect.runPromiseWith(context)(adding as Effect.Effect<void>)
          await all
        }
        const value = yield* Effect.promise(() => rate(round, seconds))
        yield* Fiber.interrupt(worker)
        const counts = yield* jobs.counts
        must(
          Object.values(counts).every((count) => count === 0),
          `jobs are left: ${JSON.stringify(counts)}`
        )
        return { value }
      })
      return onFile(path.join(directory, "jobs.weft"), program)
    })
}

const bullMqWith = (isFull: boolean): Subject => ({
  name: "BullMQ on Redis, AOF always",
  run: (seconds) =>
    onServer({ appendonly: "yes", appendfsync: "always" }, async (server) => {
      const connection = { host: "127.0.0.1", port: server.port, maxRetriesPerRequest: null }
      const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: true } })
      let left = 0
      let finished = (): void => {}
      const handler = async ({ attemptsMade, data }: Job<number>): Promise<void> => {
        if (isFull && data % FAILS_EVERY === 0 && attemptsMade === 0) throw new Error("the first attempt fails")
      }
      const worker = new Worker("jobs", handler, { connection, concurrency: HANDLERS })
      worker.on("completed", () => {
        if (--left === 0) finished()
      })
      await worker.waitUntilReady()
      const round = async (): Promise<void> => {
        left = JOBS_A_ROUND
        const all = new Promise<void>((resolve) => (finished = resolve))
        const add = async (): Promise<void> => {
          for (let i = 1; i <= share; i++) {
            await queue.add("job", i, isFull ? { priority: (i % PRIORITIES) + 1, attempts: 4 } : {})
          }
        }
        await Promise.all(each.map(add))
        await all
      }
      const value = await rate(round, seconds)
      await worker.close()
      await queue.close()
      return { value }
    })
})

export const workloads: ReadonlyArray<Workload> = [
  {
    name: "added, taken and acknowledged, 64 handlers",
    unit: "perSecond",
    ours,
    peer: bullMqWith(false)
  },
  {
    name: "with priorities and retries, 64 handlers",
    unit: "perSecond",
    ours: full,
    peer: bullMqWith(true)
  }
]
