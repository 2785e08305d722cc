/**
 * Makes the errors of operations that a transaction refuses before it writes anything, such as a key that is too long.
 */
import type { FailedAddition } from "../../core/commits/JournalEntry.ts"
import type { Key } from "../../core/keys/Key.ts"
import { type Limits, maxAppendIndex } from "../../core/commits/Limits.ts"
import type { Value } from "../../core/values/Value.ts"
import { corrupt, invalidInput, limitExceeded, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { TxView } from "./TxView.ts"
import { inCollection } from "../../core/keys/KeyDecode.ts"

export const notCounter = (key: Key): StoreError =>
  corrupt("The cell is used as a counter, but holds another kind of value. It was not changed.", { key })

export const overflow = (key: Key, what: string): StoreError =>
  invalidInput(`A counter can't ${what}. It holds only whole numbers up to 2^53 - 1. It was not changed.`, {
    key,
    ...inCollection(key)
  })

export const failedAddition = ({ delta, key, reason }: FailedAddition): StoreError =>
  reason === "overflow" ? overflow(key, `change by ${delta}`) : notCounter(key)

export const keyTooLong = (key: Key, length: number, max: number): StoreError =>
  limitExceeded(
    `The key has ${length} bytes, but this store allows at most ${max}. Nothing was written. Use a shorter key.`,
    { limit: "keyBytes", max, actual: length, key: key.slice(0, 64), ...inCollection(key) }
  )

export const valueTooLarge = (key: Key, size: number, max: number): StoreError =>
  limitExceeded(
    `The value has ${size} bytes, but this store allows at most ${max}. Nothing was written. Split the value.`,
    { limit: "valueBytes", max, actual: size, key, ...inCollection(key) }
  )

/** The limits of the store in which a transaction runs. */
export const limitsOf = (tx: TxView): Limits => (tx.store as { readonly limits: Limits }).limits

/** Returns `Capabilities.user` of the store of a transaction. */
export const restrictedTo = (tx: TxView): string | undefined => (tx.store as { readonly user?: string }).user

/**
 * Checks that a value can grow by `bytes` after it was written. Throws `StoreError` (`LimitExceeded`). Collections call
 * this before they write an item that gets metadata later.
 */
export const checkRoomToGrow = (tx: TxView, key: Key, value: Value, bytes: number): void => {
  const max = limitsOf(tx).valueBytes - bytes
  if (value.size > max) throw valueTooLarge(key, value.size, max)
}

export const tooManyRestarts = (label: string | undefined, reason: string, max: number): StoreError =>
  unavailable(
    `The transaction ${label === undefined ? "" : `"${label}" `}restarted ${max} times (maxRestarts), the last time because ${reason}. ` +
      "Nothing was written. Try again. If this persists, look for what keeps changing that, or split the transaction.",
    { code: "Contended" }
  )

export const nestedTooDeeply = (label: string | undefined, max: number): StoreError =>
  limitExceeded(
    `The transaction ${label === undefined ? "" : `"${label}" `}nests more than ${max} transactions in each other (maxNestingDepth). ` +
      "The innermost one did not run. Use a loop, or let the recursive function be a plain Effect inside one transaction.",
    { limit: "maxNestingDepth", max, actual: max + 1 }
  )

export const writeInReadOnly = (label: string | undefined): StoreError =>
  invalidInput(
    `The transaction ${label === undefined ? "" : `"${label}" `}tried to write under readOnly. Nothing was written. ` +
      "Remove that option, or move the write into Tx.onCommit or after the transaction."
  )

export const tooManyAppends = (index: number): StoreError =>
  limitExceeded(
    `A transaction can append at most ${maxAppendIndex + 1} items. Nothing was written. Use several transactions.`,
    { limit: "maxAppendIndex", max: maxAppendIndex + 1, actual: index + 1 }
  )
