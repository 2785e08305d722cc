import { Effect } from "effect"
import * as Headers from "effect/http/Headers"
import { expect, it } from "vitest"
import { ClientSessions } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { Caller } from "../../src/auth/Caller.ts"
import { hasNoSession, sessionHeader } from "../../src/protocol/calls/sessionHeaders.ts"
import { sessionId, underHeaders } from "../../src/serve/locks/sessionHandlers.ts"

it("the same header names another session for each user", () =>
  Effect.gen(function* () {
    const stores = new Map([[Store.key, Store]])
    const headers = Headers.fromInput({ [sessionHeader]: JSON.stringify({ store: Store.key, session: "name" }) })
    const sessionOf = (user: string) =>
      Effect.provideService(underHeaders(stores, headers, ClientSessions.current(Store)), Caller, {
        _tag: "User",
        user
      })
    yield* ClientSessions.open(Store, sessionId("ada", "name"), undefined, Effect.void)
    expect((yield* sessionOf("ada")).id).toBe(sessionId("ada", "name"))
    expect(hasNoSession(yield* Effect.flip(sessionOf("bob")))).toBe(true)
    expect((yield* sessionOf("ada")).id).toBe(sessionId("ada", "name"))
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))
