/** The process of `idleTenants.ts`. The tenants of each system share connections where they can. */
import { serveParent, childSettings } from "../support/children.ts"
import { ownCpuMicros } from "../support/counts.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import type { Address, System } from "../support/systems.ts"

/** Starts the queue and the worker of a tenant. Returns the function that adds a job there. */
type Open = (tenant: string, handler: () => void) => Promise<() => Promise<unknown>>

/** Each tenant is a store of its own. */
const weft = async ({ port, system }: Address): Promise<Open> => {
  const { Effect, Layer, Logger, ManagedRuntime, Schema } = await import("effect")
  const { DJobs, Tenants } = await import("@weft/domain")
  const [{ layer }, url] =
    system === "Redis"
      ? [await import("@weft/backends/RedisBackend"), `redis://127.0.0.1:${port}`]
      : [await import("@weft/backends/PostgresBackend"), postgresUrl(port)]
  const mails = DJobs.make("mails", { value: Schema.String })
  const handlers = new Map<string, () => void>()
  class Orgs extends Tenants.Service<Orgs>()("Tenants", {
    backend: (namespace: string) => layer({ url, namespace }),
    layer: (tenant: string) =>
      Layer.effectDiscard(Effect.forkScoped(mails.worker(() => Effect.sync(handlers.get(tenant)!)))),
    idleTimeToLive: "1 hour"
  }) {}
  const { runPromise } = ManagedRuntime.make(Layer.provide(Orgs.layer, Layer.succeed(Logger.LogToStderr, true)))
  return async (tenant, handler) => {
    handlers.set(tenant, handler)
    await runPromise(Effect.provide(Effect.void, Orgs.get(tenant)))
    return () => runPromise(Effect.provide(mails.add("hello"), Orgs.get(tenant)))
  }
}

/**
 * Each tenant is a queue in one schema, which costs less than a schema for each. Notifications wake the workers, as
 * they do Weft's. Each then polls every 30 seconds, and not every 2 as by default.
 */
const pgBoss = async ({ port }: Address): Promise<Open> => {
  const { PgBoss } = await import("pg-boss")
  const boss = await new PgBoss({ connectionString: postgresUrl(port), useListenNotify: true }).start()
  return async (tenant, handler) => {
    await boss.createQueue(tenant, { notify: true })
    await boss.work(tenant, async () => handler())
    return () => boss.send(tenant, { text: "hello" })
  }
}

/** Each worker opens one more connection, on which it blocks. */
const bullMq = async ({ port }: Address): Promise<Open> => {
  const { Queue, Worker } = await import("bullmq")
  const { Redis } = await import("ioredis")
  const connection = new Redis(port, "127.0.0.1", { maxRetriesPerRequest: null }).setMaxListeners(0)
  return async (tenant, handler) => {
    const queue = new Queue(tenant, { connection })
    await new Worker(tenant, async () => handler(), { connection }).waitUntilReady()
    return () => queue.add("mail", "hello")
  }
}

const address = childSettings() as Address
const peers: { readonly [_ in System]?: typeof weft } = { "pg-boss": pgBoss, BullMQ: bullMq }
const open = await (peers[address.system] ?? weft)(address)

const adders = new Map<number, () => Promise<unknown>>()
const withJob = new Set<number>()

const api = {
  open: async (tenant: number) => void adders.set(tenant, await open(`tenant-${tenant}`, () => withJob.add(tenant))),
  add: async (tenant: number) => void (await adders.get(tenant)!()),
  /** The number of tenants whose worker has run a job. */
  tenantsWithJob: () => withJob.size,
  cpuMicros: ownCpuMicros
}
export type Api = typeof api
serveParent(api)
