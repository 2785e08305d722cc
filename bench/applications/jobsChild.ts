/** A producer or a worker of `jobs.ts`. The handlers only note that their job has started. */
import { setTimeout as sleep } from "node:timers/promises"
import { type Plan, runCallers } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import { type Counts, now, ownCpuMicros } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

/** In each worker process. */
const HANDLERS = 16
const BATCH = 500

interface Mail {
  readonly to: string
  readonly id: number
  readonly addedAt: number
}

interface Jobs {
  readonly add: (mail: Mail) => Promise<unknown>
  readonly addAll: (mails: ReadonlyArray<Mail>) => Promise<unknown>
  readonly work: (handler: (mail: Mail) => void) => void
  /** Jobs that wait or run, or have failed. */
  readonly unfinished: () => Promise<number>
  readonly counts: () => Counts
}

const total = (byState: object): number => Object.values(byState).reduce((sum: number, n) => sum + Number(n), 0)

const weft = async (address: Address): Promise<Jobs> => {
  const { Effect, Schema } = await import("effect")
  const { DJobs, Tx } = await import("@weft/domain")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const value = Schema.Struct({ to: Schema.String, id: Schema.Int, addedAt: Schema.Finite })
  const jobs = DJobs.make("mails", { value })
  return {
    add: (mail) => run(jobs.add(mail)),
    addAll: (mails) => run(Tx.transact(Effect.forEach(mails, (mail) => jobs.add(mail), { discard: true }))),
    work: (handler) => void run(jobs.worker((mail) => Effect.sync(() => handler(mail)), { concurrency: HANDLERS })),
    unfinished: () => run(Effect.map(jobs.counts, total)),
    counts
  }
}

const bullMq = async ({ port }: Address): Promise<Jobs> => {
  const { Queue, Worker } = await import("bullmq")
  const connection = { host: "127.0.0.1", port, maxRetriesPerRequest: null }
  // These options are the defaults of DJobs.
  const queue = new Queue<Mail>("mails", { connection, defaultJobOptions: { removeOnComplete: true, attempts: 36 } })
  await queue.waitUntilReady()
  return {
    add: (mail) => queue.add("mail", mail),
    addAll: (mails) => queue.addBulk(mails.map((data) => ({ name: "mail", data }))),
    work: (handler) =>
      void new Worker<Mail>("mails", async ({ data }) => handler(data), { connection, concurrency: HANDLERS }),
    unfinished: async () => total(await queue.getJobCounts()),
    counts: () => ({})
  }
}

const address = childSettings() as Address
const jobs = await (address.system === "BullMQ" ? bullMq : weft)(address)

let added = 0
const newMail = (): Mail => ({ to: "someone@example.org", id: added++, addedAt: now() })
const started: Array<{ readonly id: number; readonly waitedMillis: number }> = []

const api = {
  fill: async (count: number) => {
    for (let left = count; left > 0; left -= BATCH) {
      await jobs.addAll(Array.from({ length: Math.min(BATCH, left) }, newMail))
    }
  },
  /** Adds jobs at even intervals, however long each `add` takes. */
  trickle: async (count: number, perSecond: number) => {
    const adds = Array.from({ length: count }, (_, i) => sleep((i * 1000) / perSecond).then(() => jobs.add(newMail())))
    await Promise.all(adds)
  },
  addByCallers: (plan: Plan) => runCallers(plan, () => jobs.add(newMail()), jobs.counts),
  added: () => added,
  unfinished: jobs.unfinished,
  work: () => jobs.work(({ addedAt, id }) => void started.push({ id, waitedMillis: now() - addedAt })),
  started: () => started,
  startedCount: () => started.length,
  counts: (): Counts => ({ ...jobs.counts(), cpuMicros: ownCpuMicros() })
}
export type Api = typeof api
answer(api)
