/**
 * The part of `StoreWatch`, which detects outages of the server's store, that the connections use.
 * `store/storeWatch.ts` explains the members.
 */
import type * as Effect from "effect/Effect"

export interface ClientsWatch {
  readonly addClient: () => () => void
  readonly untilCurrent: Effect.Effect<void>
  readonly onLate: (listener: () => void) => void
}
