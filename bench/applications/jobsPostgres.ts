/** The job queues on PostgreSQL that `jobsChild.ts` compares with. Neither has groups or flows like those of `DJobs`. */
import { postgresUrl } from "../support/postgresUrl.ts"
import type { Address } from "../support/systems.ts"
import type { Jobs, Mail } from "./jobsModel.ts"

/** The settings that graphile-worker recommends for speed. A worker then locks up to 500 jobs that it has not started. */
const batching = { localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 }

export const graphileWorker = async ({ port, system }: Address, handlers: number): Promise<Jobs> => {
  const { Logger, makeWorkerUtils, run } = await import("graphile-worker")
  const options = { connectionString: postgresUrl(port), logger: new Logger(() => () => {}) }
  const utils = await makeWorkerUtils(options)
  const preset = { worker: system === "graphile-worker" ? {} : batching }
  return {
    add: (mail) => utils.addJob("mail", mail),
    addMany: (mails) => utils.addJobs(mails.map((payload) => ({ identifier: "mail", payload }))),
    work: (handler) =>
      // The payload is what `add` was given.
      void run({ ...options, preset, concurrency: handlers, taskList: { mail: (mail) => handler(mail as Mail) } }),
    unfinished: () =>
      utils.withPgClient(
        async (pg) => (await pg.query("select count(*)::int from graphile_worker.jobs")).rows[0].count
      ),
    counts: () => ({})
  }
}

/** With its defaults, a worker takes one job in 2 seconds. Here it takes a job for each handler, and never waits in a backlog. */
export const pgBoss = async ({ port }: Address, handlers: number): Promise<Jobs> => {
  const { PgBoss } = await import("pg-boss")
  const boss = await new PgBoss(postgresUrl(port)).start()
  await boss.createQueue("mails")
  const options = { batchSize: handlers, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 }
  const unfinished = "select count(*)::int from pgboss.job where name = 'mails' and state <> 'completed'"
  return {
    add: (mail) => boss.send("mails", mail),
    addMany: (mails) =>
      boss.insert(
        "mails",
        mails.map((data) => ({ data }))
      ),
    work: (handler) =>
      void boss.work<Mail>("mails", options, async (jobs) => jobs.forEach(({ data }) => handler(data))),
    unfinished: async () => (await boss.getDb().executeSql(unfinished)).rows[0].count,
    counts: () => ({})
  }
}
