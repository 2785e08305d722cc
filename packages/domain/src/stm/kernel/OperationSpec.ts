/** Describes an operation of a collection, such as `get` of a map: its name and the function to run. */
import type * as Effect from "effect/Effect"
import type { Durability } from "../../core/commits/Commit.ts"
import { StoreError } from "../../backend/StoreError.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import type { Key } from "../../core/keys/Key.ts"
import { retry, type TxView } from "./TxView.ts"

/**
 * Work that must be done once per store before the first operation of a collection.
 * It always runs in a transaction of its own.
 */
export interface Opening<Id> {
  /** Name of the collection, for messages and spans. */
  readonly name: string
  /** Its kind, as the store records it. */
  readonly kind: string
  readonly open: Effect.Effect<void, StoreError, Id>
  /** Called after an operation of the collection has written. It may throw as the operation does. */
  readonly afterWrite: (tx: TxView) => void
  /** The same, for an operation that has not written. */
  readonly afterRead: (tx: TxView) => void
  /** The cell that `afterRead` may need. It comes along with what the operation fetches. */
  readonly fenceKey: Key
  /**
   * `EngineParts.opened` of the engine in which the collection was opened last. Most programs have one store, and
   * comparing this is faster than asking the engine.
   */
  openedIn: object | undefined
}

/**
 * Returns what an operation reads first, without reading. If the operation is a transaction of its own, the engine
 * fetches that before it runs the operation. Otherwise the first read would throw, and the operation would run again.
 */
export type FirstReads = (tx: TxView) => Reads

export interface OperationSpec<A> {
  /** Name of the operation. `labelOf` adds the collection. */
  readonly label: string
  readonly run: (tx: TxView) => A
  readonly firstReads: FirstReads | undefined
  /** What to do once per store before the first operation. */
  readonly opening: Opening<any> | undefined
  /**
   * Durability of the commit, if the operation is a transaction of its own. Inside a transaction, the transaction's
   * durability counts.
   */
  readonly durability: Durability | undefined
  /** See `Operation.joinable`. */
  readonly isJoinable?: boolean
}

/** An operation as an effect, which `Operation.ts` makes. */
export interface OperationEffect<A> extends Effect.Effect<A, StoreError, unknown>, OperationSpec<A> {}

/**
 * An operation's error depends on its reads, too. So does the wait of a branch, of which `Tx.orElse` learns. Returns
 * `thrown`, or what the check of these reads has thrown instead.
 */
export const checkThrown = (
  tx: TxView,
  thrown: unknown,
  opening: Opening<any> | undefined,
  isBranch = false
): unknown => {
  try {
    if (thrown === retry ? isBranch : StoreError.is(thrown)) opening?.afterRead(tx)
    return thrown
  } catch (other) {
    return other
  }
}

/** Returns the full name for spans and messages, like `users.get`. It is only built when needed. */
export const labelOf = ({ label, opening }: Pick<OperationSpec<unknown>, "label" | "opening">): string =>
  opening === undefined ? label : `${opening.name}.${label}`
