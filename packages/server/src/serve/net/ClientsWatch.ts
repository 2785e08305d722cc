/** What the connections of a server need of the watch of its store (`store/storeWatch.ts`), which rests without clients. */
import type * as Effect from "effect/Effect"

export interface ClientsWatch {
  /** Counts a client. Returns the function to call when it has left. */
  readonly addClient: () => () => void
  /**
   * Waits for the first probe after a rest, but at most `checkMillis`. So the handshake of a client that was added can
   * tell it whether the store is late.
   */
  readonly untilCurrent: Effect.Effect<void>
  /** Registers a listener, which is called at least when the store becomes late. */
  readonly onLate: (listener: () => void) => void
}
