/**
 * Tests `weft move` on a store that a Weft server is serving: who may move it, and that the server, its clients and
 * other commands follow it.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs"
import { it } from "@effect/vitest"
import { Context, Effect, Layer, Redacted } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { DCounter, Move, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { Value } from "@weft/domain/unstable"
import { fence, sqlFence } from "@weft/domain/core/MoveCells"
import * as StoreServer from "@weft/server/StoreServer"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { permissions } from "../../packages/server/src/auth/Permissions.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { busyClient, serveStoreHere } from "../../packages/server/test/support/serveHere.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import { move, on, tryMove } from "./bank.ts"

const visits = DCounter.make("visits")

const options = {
  ...longQueueTime,
  port: 0,
  token: Redacted.make("administrator"),
  users: { ada: Redacted.make("ada") }
}

const servers = {
  layer: () => StoreServer.layer(options),
  layerWith: () =>
    Layer.provide(StoreServer.layerWith({ visits }, { ...options, rawStore: true, audit: true }), Store.layer())
}

for (const [name, server] of Object.entries(servers)) {
  it.live(`only an administrator moves the store of StoreServer.${name}, and its users continue`, () =>
    Effect.gen(function* () {
      const here = yield* directory
      const [from, to] = [`file:${here}/first`, `file:${here}/next`]
      const locations = Layer.succeed(Move.Locations, () => Backends.layer(to))
      const served = yield* Layer.build(server().pipe(Layer.provide(Backends.layer(from)), Layer.provide(locations)))
      const { port } = Context.get(served, SocketServer).address as { port: number }
      const [admin, ada] = [`weft://administrator@127.0.0.1:${port}`, `weft://ada@127.0.0.1:${port}`]
      yield* on(admin)(permissions.set("ada", { read: ["*"], write: ["*"] }))
      const client = yield* busyClient("visits", { url: ada })

      for (const flag of ["--force", "--cancel"])
        expect(yield* tryMove(ada, to, flag)).toMatchObject({ exitCode: 1, errors: expect.stringContaining("may not") })
      const { commit } = Context.get(yield* Layer.build(Backends.layer(ada)), Backend)
      for (const [i, key] of [fence, sqlFence].entries()) {
        const request = { id: { client: "raw", sequence: i + 1 }, resolvedBelow: 0, base: 0, atMillis: 0 }
        const writes = [{ _tag: "Set", key, value: new Value(Uint8Array.of(1)) }] as const
        expect(yield* commit([{ ...request, reads: [], ranges: [], writes }])).toMatchObject([{ _tag: "Refused" }])
      }

      yield* move(admin, to)
      yield* client.stop
      expect(yield* on(to)(visits.get)).toBe(yield* on(ada)(visits.get))
    }).pipe(Effect.scoped)
  )
}

it.live.each(["busy", "idle"])("the %s client of a server learns the limits of the new location", (client) =>
  Effect.gen(function* () {
    const here = yield* directory
    const from = Backends.layer(`file:${here}/first`)
    const to = Backends.layer(`file:${here}/next?limits.valueBytes=100000`)
    const locations = Layer.succeed(Move.Locations, () => to)
    const served = yield* Layer.build(servers.layer().pipe(Layer.provide(from), Layer.provide(locations)))
    const { port } = Context.get(served, SocketServer).address as { port: number }
    yield* Effect.gen(function* () {
      if (client === "busy") yield* visits.add(1)
      yield* Move.run({ from, to, name: "next" })
      yield* visits.add(1)
      expect((yield* Store).capabilities.limits.valueBytes).toBe(100_000)
    }).pipe(on(`weft://administrator@127.0.0.1:${port}`))
  }).pipe(Effect.scoped)
)

onPostgres("weft serve", ({ address }) =>
  it.live("vetoes a move until it knows the new address, then switches without its clients noticing", () =>
    Effect.gen(function* () {
      const [here, secrets] = [yield* directory, `${yield* directory}/next`]
      const [from, to] = [`file:${here}/first`, address().replace("@", ":hunter2@")]
      writeFileSync(secrets, "")
      const environment = { WEFT_NEXT_STORE_FILE: secrets }
      const weft = (...args: Array<string>) => Effect.promise(() => runWeft(environment)(...args))
      const { get, url } = yield* serveStoreHere(from, environment)
      const client = yield* busyClient("visits", { url })
      expect(yield* tryMove(from, to)).toMatchObject({ exitCode: 1, errors: expect.stringContaining("follow") })
      const mistyped = yield* tryMove(from, `file:${here}/typo`, "--cancel")
      expect(mistyped).toMatchObject({ exitCode: 1, errors: expect.stringContaining(Backends.withoutPassword(to)) })
      expect(readdirSync(here)).not.toContain("typo")
      yield* client.continues

      writeFileSync(secrets, to)
      const name = Backends.withoutPassword(to)
      expect(yield* move(from, to)).toEqual({
        from,
        to: name,
        cells: expect.any(Number),
        pauseMillis: expect.any(Number)
      })
      yield* client.stop
      const count = yield* on(to)(visits.get)
      expect(yield* on(url)(visits.get)).toBe(count)
      expect(yield* get("/healthz")).toContain('"postgres"')
      expect((yield* weft("status", url, "--json")).printed).toContain('"store":"postgres"')

      expect((yield* weft("get", "visits", "--store", from)).printed.split("\n")).toContain(`${count}`)
      const { message } = yield* Effect.flip(on(from)(visits.get))
      expect(message).toContain(name)
      expect(message).toContain("WEFT_NEXT_STORE")
      expect(yield* tryMove(from, to, "--cancel")).toMatchObject({ exitCode: 1 })
      for (const file of readdirSync(here, { withFileTypes: true }).filter((entry) => entry.isFile()))
        expect(readFileSync(`${here}/${file.name}`).includes("hunter2")).toBe(false)
    }).pipe(Effect.scoped)
  )
)
