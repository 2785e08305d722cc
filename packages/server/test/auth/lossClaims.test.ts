/**
 * A client may claim to have seen a later version than the store has. The server then reports lost commits, but only
 * if it may believe that client (`StoreCheck.ts`).
 */
import { Effect, Layer, Logger, Redacted, References } from "effect"
import { RpcClient } from "effect/rpc"
import { describe, expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { Seen } from "@weft/domain/core/StoreIdentity"
import { lastLostCommits } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Collections from "../../src/Collections.ts"
import { permissions } from "../../src/Permissions.ts"
import { sessionsTag } from "../../src/protocol/calls/sessionHeaders.ts"
import { protocol as ownProtocol } from "../../src/protocol/connection/protocols.ts"
import { headerOf, identityHeader } from "../../src/protocol/store/storeIdentity.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { app, connectionOf, login, notes, portOf, sign } from "../support/endUsers.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

/** Each token is the name of its user. */
const token = Redacted.make("administrator")
const users = Object.fromEntries(["guest", "revoked", "reader"].map((name) => [name, Redacted.make(name)]))
const rpcs = StoreRpcs.merge(Collections.rpcs(app))
const hello = { protocol: ownProtocol }

/** Each call that carries a claim, and what it claims. A typed call is checked only if it names another location. */
const paths = {
  "Store.open": [hello, {}],
  "Store.outcome": [{ id: { client: "c", sequence: 1 } }, {}],
  [`${sessionsTag(Store.key)}.identity`]: [{}, {}],
  "notes.size": [{}, { location: "elsewhere" }]
} satisfies Record<string, [payload: object, claim: Partial<Seen>]>

const start = Effect.fnUntraced(function* (hasApi = true) {
  const backend = MemoryBackend.make()
  const store = yield* Layer.build(Store.layer(Layer.succeed(Backend, backend)))
  const locally = Effect.provideContext(store)
  yield* locally(permissions.set("reader", { read: ["notes"] }))
  yield* locally(permissions.set("revoked", { read: [], locks: [] }))
  const logs: Array<string> = []
  const options = { port: 0, token, users }
  const port = yield* (
    hasApi
      ? Effect.map(locally(Layer.build(StoreServer.layerWith(app, { ...options, login, rawStore: true }))), portOf)
      : serve(options, Layer.succeed(Backend, backend))
  ).pipe(
    Effect.provideService(Logger.CurrentLoggers, new Set([Logger.make(({ message }) => logs.push(String(message)))])),
    Effect.provideService(References.MinimumLogLevel, "Warn")
  )
  const urlOf = (user: string) => `weft://${user}@127.0.0.1:${port}`
  const callAs = Effect.fnUntraced(function* (who: string, tag: string, payload: object, seen?: Seen) {
    const jwt = who === "an end user" ? yield* sign("ada", ["staff"]) : ""
    const connection = who.includes(" ")
      ? connectionOf(port, { headers: () => ({ "x-jwt": jwt }) }).connection
      : RemoteStore.layerConnection({ url: urlOf(who) })
    const call: any = yield* Effect.provideContext(
      RpcClient.make(rpcs, { flatten: true }),
      yield* Layer.build(connection)
    )
    const headers = seen && { [identityHeader]: headerOf(seen) }
    return yield* call(tag, payload, { headers }) as Effect.Effect<{ store: { seen: Seen; verdict: string } }, unknown>
  })
  const { seen } = (yield* callAs("administrator", "Store.open", hello)).store
  const claim = (who: string, tag: string) =>
    Effect.exit(callAs(who, tag, paths[tag]![0], { ...seen, version: seen.version + 1000, ...paths[tag]![1] }))
  const warnings = () => logs.filter((line) => line.includes("commits are lost"))
  return { callAs, claim, locally, loss: lastLostCommits(backend), seen, backend, urlOf, warnings }
})

describe.each(Object.keys(paths))("in %s", (tag) => {
  it("the claim of a user without permissions or of an end user changes nothing, and hides no later one", () =>
    run(
      Effect.gen(function* () {
        const { claim, loss, warnings } = yield* start()
        for (const who of ["guest", "revoked", "an end user", "an anonymous visitor"]) {
          yield* claim(who, tag)
          expect([yield* loss, warnings()], who).toEqual([undefined, []])
        }
        yield* claim("reader", tag)
        expect(yield* loss).toMatchObject({ kind: "rolledBack", claimedBy: 'user "reader"' })
        expect(warnings()).toEqual([expect.stringContaining('claimed by user "reader"')])
      })
    ))
})

it("the claim of a user without permissions does not make other clients look as if they had seen lost commits", () =>
  run(
    Effect.gen(function* () {
      const { backend, callAs, claim, locally, seen } = yield* start()
      yield* claim("guest", "Store.open")
      yield* locally(notes.set(["ada", 1], "new"))
      // By its estimate of the store's clock, this client has seen that commit before the claim.
      const later = { ...seen, version: backend.sync!.version, atMillis: 0 }
      expect((yield* callAs("reader", "Store.open", hello, later)).store.verdict).toBe("same")
    })
  ))

it.for(["Store.open", "Store.outcome"] as const)(
  "a loss that has taken a user's grant is reported after a new grant, although the store has passed its version: %s",
  (tag) =>
    run(
      Effect.gen(function* () {
        const { callAs, locally, loss, seen } = yield* start()
        const lost = { ...seen, version: seen.version + 2, atMillis: 0 }
        const call = (who: string) => Effect.isSuccess(callAs(who, tag, paths[tag][0], lost))
        expect([yield* call("guest"), yield* loss]).toEqual([false, undefined])
        for (let i = 0; i < 3; i++) yield* locally(permissions.set("guest", { read: [`notes${i}`] }))
        expect([yield* call("reader"), yield* call("guest")]).toEqual([true, false])
        expect(yield* loss).toMatchObject({ kind: "rolledBack", claimedBy: 'user "guest"' })
      })
    )
)

it.for([
  ["reader", 'user "reader"'],
  ["administrator", "a client without a user name"]
] as const)("weft problems says that the %s has claimed a loss", ([who, name]) =>
  run(
    Effect.gen(function* () {
      const { claim, urlOf } = yield* start(false)
      const problems = Effect.promise(() => runWeft({ WEFT_STORE: urlOf("administrator") })("problems"))
      yield* claim("guest", "Store.open")
      expect((yield* problems).printed).not.toContain("are lost")
      yield* claim(who, "Store.open")
      expect((yield* problems).printed).toContain(`This was claimed by ${name}`)
    })
  )
)
