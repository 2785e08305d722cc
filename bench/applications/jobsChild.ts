/** A producer or a worker of `jobs.ts`. The handlers only note that their job has started. */
import { setTimeout as sleep } from "node:timers/promises"
import { type Plan, range, runCallers } from "../support/callers.ts"
import { serveParent, childSettings } from "../support/children.ts"
import { type Counts, now, ownCpuMicros } from "../support/counts.ts"
import type { Address, System } from "../support/systems.ts"
import type { Jobs, Mail } from "./jobsModel.ts"
import { graphileWorker, pgBoss } from "./jobsPostgres.ts"

const BATCH = 500

const total = (byState: object): number => Object.values(byState).reduce((sum: number, n) => sum + Number(n), 0)

const weft = async (address: Address, concurrency: number): Promise<Jobs> => {
  const { Effect, Exit } = await import("effect")
  const { Tx } = await import("@weft/domain")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const { mails: jobs } = await import("./jobsWeft.ts")
  return {
    add: (mail) => run(jobs.add(mail)),
    addMany: (mails) => run(Tx.transact(jobs.addMany(mails.map((value) => ({ value }))))),
    work: (handler) => void run(jobs.worker((mail) => Effect.sync(() => handler(mail)), { concurrency })),
    workInBatches: (handler, size) => {
      const outcomeOf = (job: { readonly value: Mail }) => Exit.succeed(handler(job.value))
      void run(jobs.batchWorker((batch) => Effect.sync(() => batch.map(outcomeOf)), { size, concurrency: 2 }))
    },
    unfinished: () => run(Effect.map(jobs.counts, total)),
    counts
  }
}

const typedClient = async ({ port }: Address, concurrency: number): Promise<Jobs> => {
  const { Effect, ManagedRuntime } = await import("effect")
  const { Client, Collections } = await import("@weft/server")
  const api = { ...(await import("./jobsWeft.ts")) }
  const { runPromise: run } = ManagedRuntime.make(Client.layer(api, `weft://127.0.0.1:${port}`))
  const jobs = Collections.remote(api).mails
  return {
    add: (mail) => run(jobs.add(mail)),
    addMany: (mails) => run(jobs.addMany(mails.map((value) => ({ value })))),
    work: (handler) => void run(jobs.worker((mail) => Effect.sync(() => handler(mail)), { concurrency })),
    unfinished: () => run(Effect.map(jobs.counts, total)),
    counts: () => ({})
  }
}

const bullMq = async ({ port }: Address, concurrency: number): Promise<Jobs> => {
  const { Queue, Worker } = await import("bullmq")
  const connection = { host: "127.0.0.1", port, maxRetriesPerRequest: null }
  // These options are the defaults of DJobs.
  const opts = { removeOnComplete: true, attempts: 36 }
  const queue = new Queue<Mail>("mails", { connection, defaultJobOptions: opts })
  await queue.waitUntilReady()
  return {
    add: (mail) => queue.add("mail", mail),
    addMany: (mails) => queue.addBulk(mails.map((data) => ({ name: "mail", data }))),
    work: (handler) => void new Worker<Mail>("mails", async ({ data }) => handler(data), { connection, concurrency }),
    unfinished: async () => total(await queue.getJobCounts()),
    counts: () => ({})
  }
}

export interface Settings {
  readonly address: Address
  /** The concurrency of each worker. */
  readonly handlers: number
}

const { address, handlers } = childSettings() as Settings
const queues: { readonly [_ in System]?: (address: Address, handlers: number) => Promise<Jobs> } = {
  "served from PostgreSQL": typedClient,
  "served from Redis": typedClient,
  BullMQ: bullMq,
  "graphile-worker": graphileWorker,
  "graphile-worker with batches": graphileWorker,
  "pg-boss": pgBoss
}
const jobs = await (queues[address.system] ?? weft)(address, handlers)

let added = 0
const newMail = (): Mail => ({ to: "someone@example.org", id: added++, addedAt: now() })

const started: Array<{ readonly id: number; readonly waitedMillis: number }> = []

const noteStart = ({ addedAt, id }: Mail) => void started.push({ id, waitedMillis: now() - addedAt })

const api = {
  fill: async (count: number) => {
    for (let left = count; left > 0; left -= BATCH) await jobs.addMany(range(Math.min(BATCH, left)).map(newMail))
  },
  /** Adds jobs at even intervals, however long each `add` takes. */
  trickle: async (count: number, perSecond: number) => {
    const adds = Array.from({ length: count }, (_, i) => sleep((i * 1000) / perSecond).then(() => jobs.add(newMail())))
    await Promise.all(adds)
  },
  addByCallers: (plan: Plan) => runCallers(plan, () => jobs.add(newMail()), jobs.counts),
  added: () => added,
  unfinished: jobs.unfinished,
  work: (batchSize: number | null = null) =>
    batchSize === null ? jobs.work(noteStart) : jobs.workInBatches!(noteStart, batchSize),
  started: () => started,
  startedCount: () => started.length,
  counts: (): Counts => ({ ...jobs.counts(), cpuMicros: ownCpuMicros() })
}
export type Api = typeof api
serveParent(api)
