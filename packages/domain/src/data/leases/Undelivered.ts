import type * as Option from "effect/Option"
import type { Stamp } from "../../core/keys/Key.ts"

/** A dead letter, or an item that waits for its next delivery. */
export interface Undelivered<out A> {
  /** Identifies the item. Pass a dead letter's stamp to `retryDeadLetters` or `removeDeadLetters`. */
  readonly stamp: Stamp
  /** The item. `None` only together with `unreadable`. */
  readonly value: Option.Option<A>
  /** Present if this process cannot read the item. It says why, and what to do. */
  readonly unreadable?: string | undefined
  /** The number of deliveries so far. */
  readonly deliveries: number
  /** The error of the last delivery, cut to 500 characters. */
  readonly failure: string | undefined
  /** When the item is due, in milliseconds since 1970. `undefined` for dead letters. */
  readonly dueMillis: number | undefined
  /** The number of the schema that the item was written under. */
  readonly schema: number
  /** The stored bytes. */
  readonly bytes: Uint8Array
}
