/** Servers and requests for tests of the Redis store's faults. */
import * as net from "node:net"
import { assert } from "@effect/vitest"
import { Effect, type Scope, Stream } from "effect"
import type { Backend } from "@weft/domain/Backend"
import type { Change, CommitRequest, Reply, Write } from "@weft/domain/core/commits/Commit"
import * as Version from "@weft/domain/core/commits/Version"
import type { StoreError } from "@weft/domain/StoreError"
import { generousMillis } from "@weft/domain/test/timeouts"
import { connect } from "../../src/internal/redis/connections/Connection.ts"
import { keysOf } from "../../src/internal/redis/keys.ts"
import { discover } from "../../src/internal/redis/topology/topology.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"
import { textOf, value } from "../file/support.ts"
import { until } from "../services/kit.ts"
import { type RedisServer, startRedis } from "../services/redis.ts"
import { startSentinel } from "../services/sentinel.ts"

export type Store = Backend["Service"]

let clients = 0

/** A store, and a client that commits writes with the store's current version as their base. */
export class Client {
  readonly store: Store
  private readonly client = `client-${++clients}-${process.pid}`.padEnd(22, "-")
  private sequence = 0

  constructor(store: Store) {
    this.store = store
  }

  request(base: Version.Version, writes: ReadonlyArray<Write>, more: Partial<CommitRequest> = {}): CommitRequest {
    const id = { client: this.client, sequence: this.sequence++ }
    return { id, resolvedBelow: 0, base, atMillis: 0, reads: [], ranges: [], writes, ...more }
  }

  get version(): Effect.Effect<Version.Version, StoreError> {
    return Effect.map(this.store.read({ keys: [], ranges: [] }), ({ version }) => version)
  }

  commit(...writes: ReadonlyArray<Write>): Effect.Effect<Reply, StoreError> {
    return Effect.flatMap(this.version, (base) =>
      Effect.map(this.store.commit([this.request(base, writes)]), ([reply]) => reply!)
    )
  }

  set(key: string, text: string): Effect.Effect<Reply, StoreError> {
    return this.commit({ _tag: "Set", key, value: value(text) })
  }

  get(key: string): Effect.Effect<string | undefined, StoreError> {
    return Effect.map(this.store.read({ keys: [key], ranges: [] }), ({ cells }) => textOf(cells[0]?.value))
  }
}

/** Opens a store for the scope. */
export const open = (options: RedisBackend.Options): Effect.Effect<Client, StoreError, Scope.Scope> =>
  Effect.map(RedisBackend.make(options), (store) => new Client(store))

/** Connects to the keys of a store for the scope, without opening the store. */
export const connectionTo = Effect.fnUntraced(function* (url: string, namespace: string, keyPrefix = "") {
  const topology = yield* Effect.acquireRelease(
    Effect.promise(() =>
      discover({ urls: [url], responseTimeoutMillis: generousMillis, leaseMillis: 10_000, warn: () => {} })
    ),
    ({ close }) => Effect.sync(close)
  )
  return { topology, connection: yield* Effect.promise(() => connect(topology, keysOf(namespace, keyPrefix))) }
})

/** The next change after a version. */
export const nextChange = ({ store }: Client, from: Version.Version): Effect.Effect<Change, unknown> =>
  store.changes({ from, values: false }).pipe(
    Stream.take(1),
    Stream.runCollect,
    Effect.map(([change]) => change!)
  )

/**
 * Asserts what must hold after commits were lost: a client that has seen the lost version `lost` of a key cannot commit
 * on it, though others have written meanwhile. The store has a new epoch, and streams have a gap.
 */
export const assertLossDetected = Effect.fnUntraced(function* (
  client: Client,
  newcomer: Client,
  key: string,
  lost: Version.Version
) {
  // A client that never saw the lost commit writes the same cell, perhaps at the same version. The change reader of
  // `client` may outlast its stream, notice the loss just now, and begin the epoch in the middle of this.
  yield* Effect.repeat(newcomer.set(key, "new"), { while: ({ _tag }) => _tag === "TooOld", times: 1 })
  const read = { reads: [{ key, version: lost }] }
  const [stale] = yield* client.store.commit([client.request(lost, [{ _tag: "Delete", key }], read)])
  assert.strictEqual(stale!._tag, "TooOld")
  assert.strictEqual(yield* client.get(key), "new")
  const now = yield* client.version
  assert.isAbove(Version.epochOf(now), Version.epochOf(lost))
  // If the stream has not noticed the loss yet, it begins with changes that it got before.
  const [gap] = yield* client.store.changes({ from: lost, values: false }).pipe(
    Stream.filter((change) => change._tag === "Gap"),
    Stream.take(1),
    Stream.runCollect
  )
  assert.strictEqual(gap?.reason, "epoch")
})

/** Like `assertLossDetected`, with a second client that opens the store only now. */
export const assertLossDetectedAt = (
  client: Client,
  options: RedisBackend.Options,
  key: string,
  lost: Version.Version
) => Effect.flatMap(open(options), (newcomer) => assertLossDetected(client, newcomer, key, lost))

const untilScopeCloses = (start: () => Promise<RedisServer>) =>
  Effect.acquireRelease(Effect.promise(start), (server) =>
    Effect.promise(async () => {
      await server.stop()
      server.remove()
    })
  )

/** Starts a Redis server that runs until the scope closes. */
export const serverOf = (settings: Parameters<typeof startRedis>[0] = {}, inMemory = true) =>
  untilScopeCloses(() => startRedis(settings, inMemory))

/** Starts a Sentinel that runs until the scope closes. `lines` are added to its configuration. */
export const sentinelOf = (primary: Pick<RedisServer, "port">, lines: ReadonlyArray<string> = []) =>
  untilScopeCloses(() => startSentinel(primary, lines))

/** The address of a proxy that leads each new connection to the present target, and can change its responses. */
export const addressOf = (
  target: () => RedisServer,
  change = (reply: Buffer): Buffer => reply
): Effect.Effect<string, never, Scope.Scope> =>
  Effect.acquireRelease(
    Effect.callback<net.Server>((resume) => {
      const proxy = net.createServer((socket) => {
        const server = net.connect(target().port, "127.0.0.1")
        socket.on("error", () => server.destroy()).pipe(server)
        server.on("data", (reply: Buffer) => void socket.write(change(reply)))
        server.on("error", () => socket.destroy()).on("end", () => socket.end())
      })
      proxy.listen(0, "127.0.0.1", () => resume(Effect.succeed(proxy)))
    }),
    (proxy) => Effect.sync(() => proxy.close())
  ).pipe(Effect.map((proxy) => `redis://127.0.0.1:${(proxy.address() as net.AddressInfo).port}`))

export const ask = (server: RedisServer, ...command: ReadonlyArray<string | number>) =>
  Effect.promise(() => server.ask(...command))

/** What a server says when it refuses a command. */
export const refusal = (server: RedisServer, ...command: ReadonlyArray<string | number>) =>
  Effect.promise(() => server.ask(...command).then((reply) => `no refusal but ${reply}`, String))

/** Makes `replica` replicate from `primary`, and waits until it has caught up. */
export const follow = (replica: RedisServer, primary: RedisServer) =>
  Effect.promise(async () => {
    await replica.ask("REPLICAOF", "127.0.0.1", primary.port)
    await until("a replica", async () => {
      const [mine, theirs] = [await replica.ask("INFO", "replication"), await primary.ask("INFO", "replication")]
      const offset = (info: string) => /master_repl_offset:(\d+)/.exec(info)![1]
      return mine.includes("master_link_status:up") && offset(mine) === offset(theirs) ? true : undefined
    })
  })
