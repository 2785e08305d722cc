/**
 * The handlers of a `StoreServer` fail closed: they refuse every call on a connection without an authenticated
 * `Caller`.
 */
import { Effect, Exit, Layer, Stream } from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcServer from "effect/rpc/RpcServer"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { requireAnyPermission, requirePermissions, whileAllowed } from "../../src/auth/permitted.ts"
import * as Collections from "../../src/Collections.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import { layerTypedHandlers } from "../../src/serve/collectionHandlers.ts"
import { layerStoreHandlers } from "../../src/serve/store/storeHandlers.ts"
import { layerHandlers } from "../support/wholeStore.ts"
import { listen, protocol, serve } from "../support/connection.ts"
import { app, login, notes, reasonOf, remote } from "../support/endUsers.ts"
import { run } from "../support/served.ts"

it("each permission check dies without a caller", () => {
  const needs = [{ kind: "function", name: "count" }] as const
  for (const check of [requireAnyPermission, requirePermissions(needs), whileAllowed(needs, Effect.void)]) {
    expect(Exit.hasDies(Effect.runSyncExit(check))).toBe(true)
    Effect.runSync(Effect.provideService(check, Caller, administrator))
  }
})

it("typed calls and streams fail without a caller", () =>
  run(
    Effect.gen(function* () {
      const group = Collections.rpcs(app)
      const connection = yield* Layer.build(protocol(yield* serve(group, layerTypedHandlers(app, {}))))
      const raw = yield* Effect.provideContext(RpcClient.make(group), connection)
      const calls: ReadonlyArray<Effect.Effect<unknown, unknown>> = [
        raw["notes.set"]({ key: ["ada", 0], value: "" }),
        raw["count.call"]({ args: {} }),
        Stream.runHead(raw["notes.changes"]({}))
      ]
      for (const call of calls) expect(yield* reasonOf(call)).toMatchObject({ code: "ServerFault" })
      expect(yield* notes.size).toBe(0)
    }).pipe(Effect.provide(Store.layerMemory))
  ))

it("raw calls fail if their connection has provided no store", () =>
  run(
    Effect.gen(function* () {
      const outcomeBy = Effect.fnUntraced(function* (handlers: typeof layerHandlers) {
        const port = yield* listen(Layer.provide(RpcServer.layer(StoreRpcs), handlers), "binary")
        const connection = yield* Layer.build(protocol(port))
        const raw = yield* Effect.provideContext(RpcClient.make(StoreRpcs), connection)
        return yield* raw["Store.outcome"]({ id: { client: "a", sequence: 1 } })
      })
      yield* outcomeBy(layerHandlers)
      expect(yield* reasonOf(outcomeBy(layerStoreHandlers))).toMatchObject({ code: "ServerFault" })
    }).pipe(Effect.provide(MemoryBackend.layer()))
  ))

it("handlers that were built inside login.as don't treat their callers as administrators", () =>
  run(
    Effect.gen(function* () {
      const ada = { user: "ada", roles: [], email: "", expiresAtMillis: Number.POSITIVE_INFINITY }
      const handlers = yield* login.as(ada)(Layer.build(Collections.layerHandlers(app)))
      const port = yield* serve(Collections.rpcs(app), Layer.succeedContext(handlers))
      const client = Layer.provide(Collections.layerRemote(app), protocol(port))
      expect((yield* Effect.provide(reasonOf(remote.notes.size), client))._tag).toBe("Denied")
    }).pipe(Effect.provide(Store.layerMemory))
  ))
