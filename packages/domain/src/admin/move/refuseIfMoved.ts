/**
 * Keeps a call that destroys data, such as a restore or a reset, from following a move. Other calls continue at the new
 * location. But an operator who uses the old address may mean to clear the old location, and would then destroy the
 * live store.
 */
import * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { type StoreKey, storeIn } from "../../stm/engine/StoreKey.ts"

/** Fails if the store has left the address at which this process, or its server, has opened it. Costs one read. */
export const refuseIfMoved = <Id>(store: StoreKey<Id>): Effect.Effect<void, StoreError, Id> =>
  Effect.gen(function* () {
    const { backend } = (yield* storeIn(store)).engine
    // A process learns of a move only from a response.
    yield* backend.read({ keys: [], ranges: [] })
    const { movedTo } = backend.capabilities
    if (movedTo !== undefined) return yield* movedAway(movedTo)
  })

export const movedAway = (movedTo: string): StoreError =>
  invalidInput(
    `The store has moved from this URL to "${movedTo}", and a call that destroys data does not follow it. Nothing was changed. ` +
      "If you mean the live store, use its new URL. The old location takes no writes, so delete it as a whole"
  )
