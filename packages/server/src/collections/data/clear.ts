/**
 * `clear` of maps, sets, lists, queues and counters over RPC.
 *
 * After its steps, a map is not cleared as a whole again. That could still exceed a limit, by the cells that the steps
 * leave for indexes which the server does not declare, and for totals.
 */
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../client/Remote.ts"
import { rpc, type Stub } from "../Kind.ts"
import { atOnceOrInSteps, stepLimit } from "../writes/largeRemovals.ts"

export const clearTable = (h: { readonly clear: Effect.Effect<void, StoreError, any> }) => ({
  clear: rpc("write", {}, Schema.Void, () => h.clear),
  clearFirst: rpc("write", { limit: stepLimit }, Schema.Int, (p, server) => server.clearFirst(h, p.limit))
})

/** `last` runs after the steps. */
export const clearOf = (
  send: Stub<ReturnType<typeof clearTable>>["send"],
  last?: Effect.Effect<void, StoreError, Remote>
): Effect.Effect<void, StoreError, Remote> =>
  atOnceOrInSteps(send("clear", {}), (limit) => send("clearFirst", { limit }), last)
