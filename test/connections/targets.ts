/** Each kind of store that a process reaches over a network, on servers that last as long as the scope. */
import { Context, Effect, Layer, type Scope, type Stream } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import * as Backends from "@weft/backends/Backends"
import { DCounter, Lock, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as StoreServer from "@weft/server/StoreServer"
import * as Postgres from "../../packages/backends/test/postgres/operations/support.ts"
import * as Redis from "../../packages/backends/test/redis/support.ts"
import { startPgBouncer, withoutPgBouncer } from "../../packages/backends/test/services/pgbouncer.ts"
import { withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { startCluster, withoutRedis } from "../../packages/backends/test/services/redis.ts"
import { sentinelAddress } from "../../packages/backends/test/services/sentinel.ts"
import type { Wire } from "./Network.ts"

const office = { desk: Lock.make("desk"), writes: DCounter.make("writes"), bell: DCounter.make("bell") }

/** What the tests use of `office`, locally or over RPC. */
interface Office<R> {
  readonly desk: {
    readonly write: (path: string) => {
      readonly withLock: (work: Effect.Effect<void, unknown, R>) => Effect.Effect<void, unknown, R>
    }
  }
  readonly writes: Counter<R>
  readonly bell: Counter<R>
}

interface Counter<R> {
  readonly increment: Effect.Effect<void, unknown, R>
  readonly get: Effect.Effect<number, unknown, R>
  readonly changes: () => Stream.Stream<unknown, unknown, R>
}

export interface Servers {
  readonly url: string
  readonly servers: ReadonlyArray<{ readonly port: number }>
}

export interface Target<R> {
  readonly name: string
  readonly lacking: string | undefined
  readonly start: Effect.Effect<Servers, unknown, Scope.Scope>
  /** With default settings. */
  readonly layer: (url: string) => Layer.Layer<R, unknown>
  readonly office: Office<R>
  /** The connections that a process keeps. The pool of PostgreSQL counts as one. */
  readonly purposes: ReadonlyArray<Wire["purpose"]>
  /** Matches the notification of a commit. Set for stores where polling would hide a missing notification. */
  readonly push?: RegExp
}

const alone = (server: { readonly port: number; readonly url: string }): Servers => ({
  url: server.url,
  servers: [server]
})

const local = { office, layer: (url: string) => Store.layer(Backends.layer(url)) }

const redis = { ...local, lacking: withoutRedis(), purposes: ["calls", "pushes"], push: /message\r\n/ } as const

const server = (scheme: string) =>
  ({
    lacking: undefined,
    purposes: ["calls"],
    start: Effect.map(
      Layer.build(
        Layer.provide(StoreServer.layerWith(office, { port: 0, rawStore: true }), Store.layer(MemoryBackend.layer()))
      ),
      (context) => {
        const { address } = Context.get(context, SocketServer)
        const port = "port" in address ? address.port : 0
        return alone({ port, url: `${scheme}://127.0.0.1:${port}` })
      }
    )
  }) as const

export const stores: ReadonlyArray<Target<Store>> = [
  { ...redis, name: "Redis", start: Effect.map(Redis.serverOf(), alone) },
  {
    ...redis,
    name: "Redis without channels",
    purposes: ["calls", "blocking reads"],
    push: /bell/,
    start: Redis.serverOf().pipe(
      Effect.tap((one) => Redis.ask(one, "ACL", "SETUSER", "default", "resetchannels")),
      Effect.map(alone)
    )
  },
  {
    ...redis,
    name: "Redis Sentinel",
    purposes: ["calls", "pushes", "Sentinel", "Sentinel"],
    start: Effect.gen(function* () {
      const primary = yield* Redis.serverOf()
      const sentinels = yield* Effect.replicateEffect(Redis.sentinelOf(primary), 2)
      return { url: sentinelAddress(sentinels.map(({ port }) => port)), servers: [primary, ...sentinels] }
    })
  },
  {
    ...redis,
    name: "Redis Cluster",
    start: Effect.map(
      Postgres.scoped(() => startCluster(3, 0, { "cluster-node-timeout": 15_000 })),
      ({ nodes, url }) => ({ url, servers: nodes })
    )
  },
  {
    ...local,
    name: "PostgreSQL",
    lacking: withoutPostgres(),
    purposes: ["calls", "pushes"],
    // A notification that comes during a ping is sent in the middle of its response. Its type and length mark it.
    push: /A\0\0\0/,
    start: Effect.map(Postgres.startServer(), alone)
  },
  {
    ...local,
    name: "PgBouncer",
    lacking: withoutPgBouncer(),
    purposes: ["calls"],
    start: Postgres.startServer().pipe(
      Effect.flatMap((behind) => Postgres.scoped(() => startPgBouncer(behind))),
      Effect.map(alone)
    )
  },
  { ...server("weft"), name: "a server's raw store", office, layer: (url) => Store.layer(RemoteStore.layer({ url })) }
]

export const typedClients: ReadonlyArray<Target<Collections.Remote>> = ["weft", "ws"].map((scheme) => ({
  ...server(scheme),
  name: `a typed client of ${scheme}://`,
  office: Collections.remote(office),
  layer: (url) => Client.layer(office, url)
}))
