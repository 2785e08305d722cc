/** A producer or a worker of `jobs.ts`. The handlers only note that their job has started. */
import { setTimeout as sleep } from "node:timers/promises"
import { below, type Plan, range, runCallers } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import { type Counts, now, ownCpuMicros } from "../support/counts.ts"
import type { Address, System } from "../support/systems.ts"
import type { Jobs, Mail } from "./jobsModel.ts"
import { graphileWorker, pgBoss } from "./jobsPostgres.ts"

/** In each worker process. */
const HANDLERS = 16
const BATCH = 500

/** What a backlog consists of. BullMQ has no groups without its paid version, so it gets plain jobs there. */
export type Backlog = "plain" | "1,000 groups" | "one group" | "flows"

const CHILDREN = 100

const total = (byState: object): number => Object.values(byState).reduce((sum: number, n) => sum + Number(n), 0)

const weft = async (address: Address): Promise<Jobs> => {
  const { Effect, Exit, Schema } = await import("effect")
  const { DJobs, Tx } = await import("@weft/domain")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const value = Schema.Struct({
    to: Schema.String,
    id: Schema.Int,
    addedAt: Schema.Finite,
    text: Schema.optionalKey(Schema.String)
  })
  const jobs = DJobs.make("mails", { value })
  const addMany = (mails: ReadonlyArray<Mail>, groupOf?: (mail: Mail) => string | undefined) =>
    jobs.addMany(mails.map((value) => ({ value, group: groupOf?.(value) })))
  return {
    add: (mail, group) => run(jobs.add(mail, { group })),
    addMany: (mails, groupOf) => run(Tx.transact(addMany(mails, groupOf))),
    addFlow: (parent, children) =>
      run(
        Tx.transact(
          Effect.flatMap(addMany(children), (all) => jobs.add(parent, { children: all.map(({ id }) => jobs.ref(id)) }))
        )
      ),
    work: (handler) => void run(jobs.worker((mail) => Effect.sync(() => handler(mail)), { concurrency: HANDLERS })),
    workInBatches: (handler, size) => {
      const outcomeOf = (job: { readonly value: Mail }) => Exit.succeed(handler(job.value))
      void run(jobs.batchWorker((batch) => Effect.sync(() => batch.map(outcomeOf)), { size, concurrency: 2 }))
    },
    unfinished: () => run(Effect.map(jobs.counts, total)),
    counts
  }
}

const bullMq = async ({ port }: Address): Promise<Jobs> => {
  const { FlowProducer, Queue, Worker } = await import("bullmq")
  const connection = { host: "127.0.0.1", port, maxRetriesPerRequest: null }
  // These options are the defaults of DJobs.
  const opts = { removeOnComplete: true, attempts: 36 }
  const queue = new Queue<Mail>("mails", { connection, defaultJobOptions: opts })
  let flows: InstanceType<typeof FlowProducer> | undefined
  const node = (data: Mail) => ({ name: "mail", queueName: "mails", data, opts })
  await queue.waitUntilReady()
  return {
    add: (mail) => queue.add("mail", mail),
    addMany: (mails) => queue.addBulk(mails.map((data) => ({ name: "mail", data }))),
    addFlow: (parent, children) =>
      (flows ??= new FlowProducer({ connection })).add({ ...node(parent), children: children.map(node) }),
    work: (handler) =>
      void new Worker<Mail>("mails", async ({ data }) => handler(data), { connection, concurrency: HANDLERS }),
    unfinished: async () => total(await queue.getJobCounts()),
    counts: () => ({})
  }
}

const address = childSettings() as Address
const queues: { readonly [_ in System]?: (address: Address, handlers: number) => Promise<Jobs> } = {
  BullMQ: bullMq,
  "graphile-worker": graphileWorker,
  "graphile-worker with batches": graphileWorker,
  "pg-boss": pgBoss
}
const jobs = await (queues[address.system] ?? weft)(address, HANDLERS)

let added = 0
const newMail = (): Mail => ({ to: "someone@example.org", id: added++, addedAt: now() })

/** Fills a mail up to about this size with the lines of an order, which can be compressed as real ones can. */
const padded = (mail: Mail, bytes: number): Mail => {
  const length = bytes - JSON.stringify(mail).length
  const lines = range(length / 50 + 1).map(
    (n) => `{'sku':'SKU-${below(1e6)}','name':'an item of the order','qty':${n}}`
  )
  return { ...mail, text: lines.join().slice(0, length) }
}

const started: Array<{ readonly id: number; readonly waitedMillis: number }> = []

const noteStart = ({ addedAt, id }: Mail) => void started.push({ id, waitedMillis: now() - addedAt })

const api = {
  fill: async (count: number, backlog: Backlog, bytes: number | null = null) => {
    const groupOf = ({ id }: Mail) => ({ "1,000 groups": `g${id % 1000}`, "one group": "large" })[backlog as string]
    const batch = backlog === "flows" ? CHILDREN + 1 : BATCH
    for (let left = count; left > 0; left -= batch) {
      const mails = Array.from({ length: Math.min(batch, left) }, () =>
        bytes === null ? newMail() : padded(newMail(), bytes)
      )
      await (backlog === "flows" ? jobs.addFlow(mails.pop()!, mails) : jobs.addMany(mails, groupOf))
    }
  },
  /** Adds a job in a group of its own, and returns its id. */
  addAlone: async () => {
    const mail = newMail()
    await jobs.add(mail, `small ${mail.id}`)
    return mail.id
  },
  waitedMillis: (id: number) => started.findLast((job) => job.id === id)?.waitedMillis ?? null,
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
answer(api)
