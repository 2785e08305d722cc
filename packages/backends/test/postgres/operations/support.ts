/** Servers, networks and clients that last as long as the scope of a test. */
import * as net from "node:net"
import { Effect, Fiber, type Scope } from "effect"
import { epochOf } from "@weft/domain/core/commits/Version"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import { Client } from "../../redis/support.ts"
import { connect, type PostgresServer, type Settings, startPostgres } from "../../services/postgres.ts"

/** Removes a server or a pooler when the scope closes. */
export const scoped = <A extends { readonly remove: () => Promise<void> }>(make: () => Promise<A>) =>
  Effect.acquireRelease(Effect.promise(make), (made) => Effect.promise(() => made.remove()))

export const startServer = (settings: Settings = {}, syncMillis?: number) =>
  scoped(() => startPostgres(settings, syncMillis))

export const ask = <Row = Record<string, unknown>>(server: PostgresServer, sql: string) =>
  Effect.promise(() => server.ask<Row>(sql))

export const untilRow = (server: PostgresServer, sql: string) => Effect.promise(() => server.untilRow(sql))

/** A session of another application. */
export const sessionOf = (url: string) =>
  Effect.map(
    Effect.acquireRelease(
      Effect.promise(() => connect(url)),
      (session) => Effect.promise(() => session.end())
    ),
    (session) => (sql: string) => Effect.promise(() => session.query(sql))
  )

export const waitingForStandby = "from pg_stat_activity where wait_event = 'SyncRep'"

/** Makes commits wait for a synchronous standby that does not exist, or ends their wait. */
export const requireStandby = (server: PostgresServer, name: string) =>
  Effect.andThen(
    ask(server, `alter system set synchronous_standby_names = '${name}'`),
    ask(server, "select pg_reload_conf()")
  )

/** Returns once the server has applied `requireStandby`, and a commit of a session of its own waits. */
export const untilCommitsWait = Effect.fnUntraced(function* (
  server: PostgresServer,
  statement = "",
  standby = "absent"
) {
  const session = yield* sessionOf(server.superuserUrl)
  yield* session("create table notes (id int)")
  yield* requireStandby(server, standby)
  const committing = yield* Effect.forkScoped(Effect.forever(session(`insert into notes values (1); ${statement}`)))
  yield* untilRow(server, `select ${waitingForStandby}`)
  yield* Fiber.interrupt(committing)
})

let processes = 0

/**
 * Options for a store that shares no connection with another one, as if in another process, and whose timeouts outlast
 * any test.
 */
export const isolated = (url: string, options: PostgresBackend.Options = {}): PostgresBackend.Options => ({
  url: `${url}?application_name=process${++processes}`,
  responseTimeout: 60_000,
  outageTimeout: 150_000,
  ...options
})

/** Each run of the returned effect opens the store as another process would. */
export const open = (url: string, options?: PostgresBackend.Options) =>
  Effect.map(
    Effect.suspend(() => PostgresBackend.make(isolated(url, options))),
    (store) => new Client(store)
  )

export const epoch = (client: Client) => Effect.map(client.version, epochOf)

/** With this, a missing crash sentinel alone begins no epoch. So the store has to notice the loss in another way. */
export const noRestarts = { restartEpochs: 0 }

/** Commits something that no earlier copy has. Returns its version. */
export const commitToLose = (client: Client) => Effect.andThen(client.set("lost", "1"), client.version)

/** An address that can lead to another server later, as a name in DNS or a load balancer does. */
export interface Network {
  readonly url: string
  readonly port: number
  /** Where new connections go. */
  target: PostgresServer
  /** Gets each chunk of a response. If it returns true, the connection is cut, and the client never gets the chunk. */
  cutsAt: (response: Buffer) => boolean
}

export const networkTo = (target: PostgresServer): Effect.Effect<Network, never, Scope.Scope> =>
  Effect.gen(function* () {
    const state: Omit<Network, "url" | "port"> = { target, cutsAt: () => false }
    const proxy = net.createServer({ noDelay: true }, (client) => {
      const server = net.connect({ port: state.target.port, host: "127.0.0.1", noDelay: true })
      for (const socket of [client, server]) socket.on("error", () => {})
      client.on("close", () => server.destroy()).pipe(server)
      server.on("close", () => client.end())
      server.on("data", (response: Buffer) => void (state.cutsAt(response) ? client.destroy() : client.write(response)))
    })
    yield* Effect.acquireRelease(
      Effect.callback<void>((resume) => void proxy.listen(0, "127.0.0.1", () => resume(Effect.void))),
      () => Effect.sync(() => proxy.close())
    )
    // A server on TCP has an address with a port.
    const { port } = proxy.address() as net.AddressInfo
    return Object.assign(state, { port, url: `postgres://weft@127.0.0.1:${port}/weft` })
  })
