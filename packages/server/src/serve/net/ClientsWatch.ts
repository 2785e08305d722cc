/** What the connections of a server use of `StoreWatch`. `store/storeWatch.ts` explains the members. */
import type * as Effect from "effect/Effect"

export interface ClientsWatch {
  readonly addClient: () => () => void
  readonly untilCurrent: Effect.Effect<void>
  readonly onLate: (listener: () => void) => void
}
