/**
 * A site is the address of a store, whose store a test can replace. For each kind of store, this file makes the
 * replacements: an unrelated store, a copy, or an empty store.
 */
import { execFileSync } from "node:child_process"
import { rmSync } from "node:fs"
import { Effect, Layer, type Scope } from "effect"
import * as FileBackend from "@weft/backends/FileBackend"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Postgres from "../../packages/backends/test/postgres/operations/support.ts"
import { steady } from "../../packages/backends/test/raft/support.ts"
import * as Redis from "../../packages/backends/test/redis/support.ts"
import type { PostgresServer } from "../../packages/backends/test/services/postgres.ts"
import type { RedisServer } from "../../packages/backends/test/services/redis.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"

type Step<A> = Effect.Effect<A, unknown, Scope.Scope>

export type Opener = Layer.Layer<Backend, unknown>

export interface Replacement {
  /** Opens the replacement at its own address. */
  readonly open: Opener
  /** Points the site's address at the replacement, and ends the connections to the original. */
  readonly takeOver: Step<unknown>
}

export interface Site {
  /** Opens the store. Each use acts as a separate process. */
  readonly open: Opener
  readonly fresh: Step<Replacement>
  /** Copies the store with the tools of its kind. */
  readonly copy?: Step<Replacement>
  /** Deletes the data under running processes. */
  readonly empty?: Step<unknown>
  /** Ends the original, if that is a server. */
  readonly stop?: Step<unknown>
}

const inMemory = () => ({ open: Layer.succeed(Backend, MemoryBackend.make()), takeOver: Effect.void })

export const memory: Step<Site> = Effect.sync(() => ({ open: inMemory().open, fresh: Effect.sync(inMemory) }))

/** If this process closed a file that it has copied, it would lose its locks on that file. */
const copyOf = (from: string) =>
  Effect.tap(directory, (to) => Effect.sync(() => execFileSync("cp", ["-r", `${from}/.`, to])))

export const file: Step<Site> = Effect.map(directory, (here) => {
  const empty = Effect.sync(() => rmSync(`${here}/store`))
  const at = (there: string) => ({
    open: FileBackend.layer({ path: `${there}/store` }),
    takeOver: Effect.map(empty, () => execFileSync("cp", [`${there}/store`, here]))
  })
  return { open: at(here).open, fresh: Effect.map(directory, at), copy: Effect.map(copyOf(here), at) }
})

const clusterIn = (logs: string) =>
  Effect.map(steady({ nodes: 1, directory: logs }), ([node]) => ({
    open: Layer.succeedContext(node!),
    takeOver: Effect.void
  }))

export const raft: Step<Site> = Effect.gen(function* () {
  const here = yield* directory
  const { open } = yield* clusterIn(here)
  return { open, fresh: Effect.flatMap(directory, clusterIn), copy: Effect.flatMap(copyOf(here), clusterIn) }
})

/** An address in front of servers that `openAt` opens by their port. */
const addressOf = Effect.fnUntraced(function* (first: number, openAt: (port: number) => Opener) {
  let target = first
  const { cut, port } = yield* proxy(() => target)
  const at = (server: { readonly port: number }): Replacement => ({
    open: openAt(server.port),
    takeOver: Effect.sync(() => {
      target = server.port
      cut()
    })
  })
  return { at, port, open: openAt(port) }
})

export const postgresAt = (port: number) =>
  Layer.suspend(() => PostgresBackend.layer(Postgres.isolated(`postgres://weft@127.0.0.1:${port}/weft`)))

export const cloneOfPostgres = (server: PostgresServer) =>
  Effect.tap(
    Postgres.scoped(() => server.backup()),
    (copy) => Effect.promise(() => copy.start())
  )

export const postgres = Effect.gen(function* () {
  const server = yield* Postgres.startServer()
  const { at, open } = yield* addressOf(server.port, postgresAt)
  return {
    open,
    original: at(server),
    fresh: Effect.map(Postgres.startServer(), at),
    copy: Effect.map(cloneOfPostgres(server), at),
    empty: Postgres.ask(server, "truncate weft.stores, weft.cells, weft.log, weft.clients, weft.crash_sentinels"),
    stop: Effect.promise(() => server.crash())
  }
})

let processes = 0

/** Stores with other settings share no connection. */
export const redisAt = (port: number) =>
  Layer.suspend(() => RedisBackend.layer({ url: `redis://127.0.0.1:${port}`, responseTimeout: 60_000 + ++processes }))

const cloneOfRedis = Effect.fnUntraced(function* (server: RedisServer) {
  const copy = yield* Redis.serverOf()
  yield* Redis.follow(copy, server)
  yield* Redis.ask(copy, "REPLICAOF", "NO", "ONE")
  return copy
})

export const redis = Effect.gen(function* () {
  const server = yield* Redis.serverOf({ "repl-diskless-sync-delay": 0 })
  const { at, open } = yield* addressOf(server.port, redisAt)
  return {
    open,
    original: at(server),
    fresh: Effect.map(Redis.serverOf(), at),
    copy: Effect.map(cloneOfRedis(server), at),
    empty: Redis.ask(server, "FLUSHDB"),
    stop: Effect.promise(() => server.stop())
  }
})
