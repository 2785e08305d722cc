/** A table and collections that tests change together, and a proxy that loses commits. */
import assert from "node:assert"
import { execFile } from "node:child_process"
import * as net from "node:net"
import * as PgClient from "@effect/sql-pg/PgClient"
import { Effect, Layer, Redacted, Schema } from "effect"
import { SqlClient } from "effect/sql/SqlClient"
import * as DMap from "@weft/domain/DMap"
import type { Store, StoreOptions } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import type { PostgresServer } from "../../services/postgres.ts"

export interface StoreLocation {
  readonly url: string
  readonly namespace: string
}

let locationCount = 0

/** An empty store. All share one schema, which takes long to create. */
export const locationAt = (url: string): StoreLocation => ({ url, namespace: `test${++locationCount}` })

export const storeLayer = (location: PostgresBackend.Options, options?: StoreOptions) =>
  longLeaseStore(PostgresBackend.layer(location), options)

export const clientLayer = (url: string, config: PgClient.PgPoolConfig = {}) =>
  PgClient.layer({ url: Redacted.make(url), ...config })

export const bothLayers = (location: StoreLocation, config?: PgClient.PgPoolConfig, options?: StoreOptions) =>
  Layer.merge(storeLayer(location, options), clientLayer(location.url, config))

/** Returns the message of the `InvalidInput` with which an effect fails. */
export const refusal = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.flip(self), (error) => {
    assert(error instanceof StoreError && error.reason._tag === "InvalidInput", String(error))
    return String(error)
  })

/** Runs an effect as another process would: with a store of its own, and outside all transactions. */
export const elsewhere = <A, E>(location: StoreLocation, self: Effect.Effect<A, E, Store>) =>
  Effect.promise(() => Effect.runPromise(Effect.provide(self, storeLayer(location))))

export const names = DMap.make("names", { key: Schema.String, value: Schema.Int })

/** Makes an empty table. It has no key, so a statement that ran twice shows. */
export const makeTable = Effect.fnUntraced(function* ({ namespace }: StoreLocation) {
  const sql = yield* SqlClient
  const table = sql(`rows_of_${namespace}`)
  yield* sql`create table if not exists ${table} (name text not null)`
  const insert = (name: string) => sql`insert into ${table} values (${name})`
  const rows = Effect.map(sql<{ name: string }>`select name from ${table} order by name`, (all) =>
    all.map(({ name }) => name)
  )
  return {
    sql,
    table,
    insert,
    rows,
    /** Writes a name on both sides. */
    write: (name: string) => Effect.andThen(insert(name), names.set(name, 1)),
    /** The names in the table, and those in the store. */
    written: Effect.map(Effect.all([rows, names.keys()]), (sides): Array<ReadonlyArray<string>> => sides)
  }
})

/** Runs a program with `plan` as its argument, until it has killed itself. */
export const runUntilKilled = (program: URL, plan: unknown) =>
  Effect.callback<void>((resume, signal) => {
    execFile(process.execPath, [program.pathname, JSON.stringify(plan)], { signal, killSignal: "SIGKILL" }, (error) =>
      resume(error?.signal === "SIGKILL" ? Effect.void : Effect.die(error))
    )
  })

/** Waits until no client has a transaction open. The server may still be working for one that is gone. */
export const untilAllEnded = (server: PostgresServer) =>
  Effect.promise(() =>
    server.untilRow(
      "select where not exists (select from pg_stat_activity where usename = 'weft' and xact_start is not null)"
    )
  )

/**
 * What happens to a commit. `unsent`: the server never gets it. `unanswered`: the client loses its connection instead of the
 * response. `delayed`: the client loses its connection, and the server gets the commit only at `deliver`. `silent`: no
 * response ever comes.
 */
export type Fault = "unsent" | "unanswered" | "delayed" | "silent"

type Cut = "destroy" | "resetAndDestroy"

export interface Proxy {
  readonly url: string
  /** The faults of the next commits, in order. */
  readonly faults: Array<Fault>
  /** Sends the delayed commit, and waits for the server's response. */
  readonly deliver: Effect.Effect<void>
  /** The next connection that sends this text gets no response from then on. */
  readonly silenceAt: (text: string) => void
  /** The next connection that sends such a text is closed or reset instead. */
  readonly cutAt: (text: RegExp, how: Cut) => void
}

const isCancelRequest = (bytes: Buffer): boolean => bytes.length >= 16 && bytes.readInt32BE(4) === 80_877_102

export const startProxy = Effect.fnUntraced(function* (url: string) {
  const target = new URL(url)
  const faults: Array<Fault> = []
  const sockets = new Set<net.Socket>()
  let deliver = (done: () => void) => done()
  let silent: net.Socket | undefined
  let silencingText: string | undefined
  let cut: { readonly text: RegExp; readonly how: Cut } | undefined
  const server = net.createServer({ noDelay: true }, (client) => {
    const upstream = net.connect({ host: target.hostname, port: Number(target.port), noDelay: true })
    for (const socket of [client, upstream]) sockets.add(socket.on("error", () => {}))
    let fault: Fault | undefined
    client.on("close", () => fault === "delayed" || upstream.end())
    upstream.on("close", () => client.destroy())
    upstream.on("data", (bytes: Buffer) => {
      if (fault === undefined) client.write(bytes)
      else if (fault === "unanswered") client.destroy()
    })
    client.on("data", (bytes: Buffer) => {
      if (cut?.text.test(bytes.toString("latin1")) === true) {
        client[cut.how]()
        cut = undefined
        return
      }
      // The driver has given up, and would wait some more seconds.
      if (isCancelRequest(bytes)) silent?.destroy()
      if (/\bcommit\b/i.test(bytes.toString("latin1"))) fault = faults.shift()
      if (silencingText !== undefined && bytes.includes(silencingText)) [fault, silencingText] = ["silent", undefined]
      if (fault === "silent") silent = client
      if (fault === "delayed") deliver = (done) => void upstream.once("data", done).write(bytes)
      if (fault === "unsent" || fault === "delayed") client.destroy()
      else upstream.write(bytes)
    })
  })
  yield* Effect.acquireRelease(
    Effect.callback<void>((resume) => void server.listen(0, "127.0.0.1", () => resume(Effect.void))),
    () =>
      Effect.sync(() => {
        server.close()
        for (const socket of sockets) socket.destroy()
      })
  )
  const own = new URL(url)
  // It listens on a port, not on a path.
  own.port = String((server.address() as net.AddressInfo).port)
  const proxy: Proxy = {
    url: own.href,
    faults,
    silenceAt: (text) => (silencingText = text),
    cutAt: (text, how) => (cut = { text, how }),
    deliver: Effect.callback((resume) => deliver(() => resume(Effect.void)))
  }
  return proxy
})
