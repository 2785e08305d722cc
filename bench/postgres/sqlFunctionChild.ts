/** The callers or the worker of `sqlFunction.ts`. */
import { setTimeout as sleep } from "node:timers/promises"
import { Pool } from "pg"
import { CALLERS, type Plan, runCallers } from "../support/callers.ts"
import { serveParent, childSettings } from "../support/children.ts"
import { now } from "../support/counts.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import type { Address } from "../support/systems.ts"

interface Queue {
  /** Returns the statement that adds a job. */
  readonly callOf: (user: number) => Promise<{ readonly text: string; readonly values: Array<unknown> }>
  readonly work: (handler: (user: number) => void) => void
}

const HANDLERS = 16

const weft = async (address: Address): Promise<Queue> => {
  const { Effect, Schema } = await import("effect")
  const { DJobs } = await import("@weft/domain")
  const { run } = await (await import("../support/store.ts")).openStoreAt(address)
  const mails = DJobs.make("mails", { value: Schema.Struct({ user: Schema.Int }) })
  return {
    callOf: (user) => run(mails.toSql({ user })),
    work: (handler) => void run(mails.worker(({ user }) => Effect.sync(() => handler(user)), { concurrency: HANDLERS }))
  }
}

const graphileWorker = async ({ port }: Address): Promise<Queue> => {
  const { Logger, run, runMigrations } = await import("graphile-worker")
  const options = { connectionString: postgresUrl(port), logger: new Logger(() => () => {}) }
  await runMigrations(options)
  return {
    callOf: async (user) => ({ text: "select from graphile_worker.add_job('mail', $1)", values: [{ user }] }),
    work: (handler) =>
      // The payload is what `callOf` has given.
      void run({
        ...options,
        concurrency: HANDLERS,
        taskList: { mail: (job) => handler((job as { user: number }).user) }
      })
  }
}

const queues = { Weft: weft, "graphile-worker": graphileWorker }

export interface Settings extends Address {
  readonly queue: keyof typeof queues
}

// The parent passes `Settings`.
const settings = childSettings() as Settings
const queue = await queues[settings.queue](settings)
const pool = new Pool({ connectionString: postgresUrl(settings.port), max: CALLERS })

type Event = readonly [user: number, millis: number]

/** Returns when it has sent `COMMIT`. */
const signUp = async (): Promise<Event> => {
  const client = await pool.connect()
  await client.query("begin")
  const text = "insert into users (email) values ($1) returning id::int"
  const user: number = (await client.query({ name: "user", text, values: ["someone@example.org"] })).rows[0].id
  await client.query({ name: "job", ...(await queue.callOf(user)) })
  const millis = now()
  await client.query("commit")
  client.release()
  return [user, millis]
}

const starts: Array<Event> = []

const api = {
  load: async () => void (await pool.query("create table users (id bigserial primary key, email text not null)")),
  run: (plan: Plan) => runCallers(plan, signUp, () => ({})),
  /** Adds jobs so slowly that each finds the worker idle. */
  trickle: async (count: number) => {
    const commits: Array<Event> = []
    while (commits.length < count) commits.push(await sleep(20 + 10 * Math.random()).then(signUp))
    return commits
  },
  users: async (): Promise<number> => (await pool.query("select count(*)::int from users")).rows[0].count,
  work: () => queue.work((user) => starts.push([user, now()])),
  awaitJobs: async (count: number) => {
    while (starts.length < count) await sleep(20)
    return starts
  }
}

export type Api = typeof api

serveParent(api)
