/** Starts what a system needs for one measurement: a directory, a server, and a network with a delay. */
import { once } from "node:events"
import { connect } from "node:net"
import { dirname, join } from "node:path"
import { freePort, Running, until } from "../../packages/backends/test/services/kit.ts"
import { createData, handOver, PostgresServer } from "../../packages/backends/test/services/postgres.ts"
import { SlowDisk } from "../../packages/backends/test/services/slowDisk.ts"
import { onServer as onRedis } from "../servers/redis.ts"
import { type Counts, cpuMicrosOf, together } from "./counts.ts"
import { inDirectory } from "./disk.ts"
import { postgresUrl } from "./postgresUrl.ts"
import { withProxy } from "./proxy.ts"

/** Weft's stores. `served` is a file behind `weft serve`, which is on the machine of its store. */
export type WeftSystem =
  | "file"
  | "Redis"
  | "served"
  | "served from PostgreSQL"
  | "served from Redis"
  | "Weft on PostgreSQL"
/** Job queues on PostgreSQL. */
export const postgresQueues = ["graphile-worker", "graphile-worker with batches", "pg-boss"] as const
export type System =
  | WeftSystem
  | "SQLite"
  | "PostgreSQL"
  | "ioredis"
  | "BullMQ"
  | "DBOS"
  | (typeof postgresQueues)[number]

const onPostgres = new Set<System>(["PostgreSQL", "Weft on PostgreSQL", "DBOS", ...postgresQueues])

/** Where a child process finds its system: in a file or at a port of loopback. */
export interface Address {
  readonly system: System
  readonly path: string
  readonly port: number
}

export interface Started {
  readonly address: Address
  /** The server's CPU time, and what the server or the network counts. */
  readonly counts: () => Promise<Counts>
}

export interface Options {
  readonly system: System
  /** The delay each way. Without it, clients connect to the server directly. */
  readonly delayMillis?: number | undefined
  /** How long a sync of PostgreSQL takes. Without it, the server uses the disk as it is. */
  readonly syncMillis?: number | undefined
  /** When Redis syncs its file. The default is before each response, as the other systems do. */
  readonly appendfsync?: "always" | "everysec" | undefined
  /** `weft serve` offers what this module exports, beside the whole store. */
  readonly module?: string | undefined
  /** Fills the file before `weft serve` opens it. */
  readonly prepare?: ((path: string) => Promise<unknown>) | undefined
}

type Use<A> = (port: number, counts: Started["counts"]) => Promise<A>

const redis = <A>(appendfsync: string, use: Use<A>): Promise<A> =>
  onRedis({ appendonly: "yes", appendfsync }, (server) => {
    const own = { messages: 0, wireBytes: 0 }
    return use(server.port, async () => {
      const info = await server.ask("INFO")
      const field = (name: string) => Number(new RegExp(`^${name}:(\\d+)`, "m").exec(info)![1])
      const counts = {
        cpuMicros: cpuMicrosOf(field("process_id")),
        // A message is one read of the server from a socket, whatever the number of commands in it.
        messages: field("total_reads_processed") - own.messages,
        receivedBytes: field("total_net_output_bytes") - own.wireBytes,
        wireBytes: field("total_net_input_bytes") + field("total_net_output_bytes") - own.wireBytes
      }
      // Redis also counts this request, and the end of its connection.
      own.messages += 2
      own.wireBytes += info.length
      return counts
    })
  })

export const accepts = async (port: number): Promise<true> => {
  const socket = connect(port, "127.0.0.1")
  await once(socket, "connect")
  socket.destroy()
  return true
}

/** PostgreSQL with its default settings, but more connections. So each commit is synced. */
const postgres = async <A>({ syncMillis }: Options, directory: string, use: Use<A>): Promise<A> => {
  // Both help the peers. The server would log each serialization failure, and wait a second in each deadlock.
  const settings = { log_min_messages: "fatal", deadlock_timeout: "50ms" }
  const server = new PostgresServer(await freePort(), handOver(directory), { ...settings, max_connections: 300 })
  await createData(server.data)
  if (syncMillis !== undefined) server.disk = new SlowDisk(directory, syncMillis)
  try {
    await server.start()
    return await use(server.port, async () => {
      const cpuMicros = cpuMicrosOf(server.pid)
      const [wal] = await server.ask<{ bytes: number }>("select (pg_current_wal_insert_lsn() - '0/0')::float8 as bytes")
      return { cpuMicros, walBytes: wal!.bytes, ...(server.disk && { syncs: server.disk.syncs }) }
    })
  } finally {
    await server.remove()
  }
}

const weftCommand = join(import.meta.dirname, "../../packages/server/src/weft.ts")

const served = async <A>(store: string, { module }: Options, directory: string, use: Use<A>): Promise<A> => {
  const port = await freePort()
  const offers = module === undefined ? [] : ["--module", module, "--raw-store"]
  const server = new Running(process.execPath, [weftCommand, "serve", store, "--port", `${port}`, ...offers], directory)
  try {
    await until("weft serve", () => accepts(port), 60, server)
    return await use(port, async () => ({ cpuMicros: cpuMicrosOf(server.pid) }))
  } finally {
    await server.end()
  }
}

const withServer = async <A>(options: Options, directory: string, path: string, use: Use<A>): Promise<A> => {
  const { appendfsync = "always", system } = options
  if (system === "file" || system === "SQLite") return use(0, async () => ({}))
  if (onPostgres.has(system)) return postgres(options, directory, use)
  const serve =
    (urlOf: (port: number) => string): Use<A> =>
    (storePort, storeCounts) =>
      served(urlOf(storePort), options, directory, (port, counts) => use(port, together(counts, storeCounts)))
  if (system === "served from PostgreSQL") return postgres(options, directory, serve(postgresUrl))
  if (system === "served from Redis")
    return redis(
      appendfsync,
      serve((port) => `redis://127.0.0.1:${port}`)
    )
  if (system !== "served") return redis(appendfsync, use)
  await options.prepare?.(path)
  return served(`file:${path}`, options, directory, use)
}

/**
 * Runs `use` beside one more `weft serve` on a started PostgreSQL. `module` must export `engineCounts`. The counts are
 * only those of this server.
 */
export const withWeftServer = async <A>(
  { address }: Started,
  module: string,
  use: (server: Started) => Promise<A>
): Promise<A> => {
  const { withEngineCounts } = await import("./engineCounts.ts")
  const system = "served from PostgreSQL"
  return served(postgresUrl(address.port), { system, module }, dirname(address.path), (port, counts) =>
    withEngineCounts(port, (ofEngine) =>
      use({ address: { ...address, system, port }, counts: together(ofEngine, counts) })
    )
  )
}

/** Puts a network before a started system, with this delay each way. */
export const atDistance = <A>(
  { address, counts }: Started,
  delayMillis: number,
  use: (distant: Started) => Promise<A>
): Promise<A> =>
  withProxy(address.port, delayMillis, (proxy) =>
    use({ address: { ...address, port: proxy.port }, counts: async () => ({ ...(await counts()), ...proxy.counts }) })
  )

/** Runs `use` beside a new, empty system. */
export const onSystem = <A>(options: Options, use: (started: Started) => Promise<A>): Promise<A> =>
  inDirectory((directory) => {
    const { delayMillis, system } = options
    const path = join(directory, "data")
    return withServer(options, directory, path, (port, counts) => {
      const started = { address: { system, path, port }, counts }
      return delayMillis === undefined ? use(started) : atDistance(started, delayMillis, use)
    })
  })
