/**
 * `clear` of maps, sets, lists, queues and counters over RPC. It is one transaction if the store's limits allow that.
 * Otherwise the client first removes the items in steps, with one call for each, as in `removeRange.ts`.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { removeByIndex } from "@weft/domain/internal/client"
import { isTooLarge } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { inSteps } from "../../client/calls/HeldWrites.ts"
import type { Remote } from "../../client/Remote.ts"
import { rpc, type Stub } from "../Kind.ts"

const limit = Schema.Int.check(Schema.isBetween({ minimum: 1, maximum: 1_024 }))

export const clearTable = (h: { readonly clear: Effect.Effect<void, StoreError, any> }) => ({
  clear: rpc("write", {}, Schema.Void, () => h.clear),
  clearFirst: rpc("write", { limit }, Schema.Int, (p, server) => server.clearFirst(h, p.limit))
})

export const clearOf = (send: Stub<ReturnType<typeof clearTable>>["send"]): Effect.Effect<void, StoreError, Remote> => {
  const whole = send("clear", {})
  const step = (limit: number) => Effect.map(send("clearFirst", { limit }), (found) => [found, found] as const)
  return inSteps(Effect.catchIf(whole, isTooLarge, () => Effect.andThen(removeByIndex(step), whole)))
}
