/**
 * Lets an insert guess that its keys are free, so that it needs one call instead of two (`guesses.ts`).
 *
 * An update of an entry that is not cached looks like an insert, and a wrong guess costs it a rejected commit. So each
 * collection has a credit: a saturating counter of how often such keys have been free lately.
 */
import type { Key } from "../../core/keys/Key.ts"
import { typeId } from "../../core/typeId.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { TxView } from "../kernel/TxView.ts"
import type { AsyncAttempt } from "./AsyncSnapshot.ts"
import { assume, mayGuess, readerOf } from "./guesses.ts"

/**
 * A call adds 1 to the credit if all its keys were free, and else subtracts `wrongGuessCost`. Calls guess while the
 * credit is at least `creditToGuess`. So they continue guessing as long as 4 of 5 guesses would be right.
 */
const wrongGuessCost = 4
const creditToGuess = 4
const maxCredit = 12

/** The maximum number of collections whose credit an engine keeps. Beyond that, it clears all credits. */
const maxCollections = 4096

/**
 * A call that writes keys that are not in the read cache. It updates the credit at its end, whether it has guessed
 * or not.
 */
class Insert implements Participant {
  static readonly is = typeId(this, "Insert")
  /** Whether this call guesses. It is decided once, because the operation may run again after a fetch. */
  readonly guesses: boolean
  readonly keys: Array<Key> = []
  private readonly firstAttempt: AsyncAttempt
  private readonly collection: Key

  constructor(firstAttempt: AsyncAttempt, collection: Key) {
    this.firstAttempt = firstAttempt
    this.collection = collection
    this.guesses = (readerOf(firstAttempt).insertCredits.get(collection) ?? 0) >= creditToGuess
  }

  afterEnd(): void {
    const { collection, firstAttempt } = this
    const { journal } = firstAttempt.transaction.attempt!
    const credits = readerOf(firstAttempt).insertCredits
    const wereFree = this.keys.every((key) => journal.find(key)?.base === undefined)
    const credit = (credits.get(collection) ?? 0) + (wereFree ? 1 : -wrongGuessCost)
    if (credits.size >= maxCollections && !credits.has(collection)) credits.clear()
    credits.set(collection, Math.max(0, Math.min(credit, maxCredit)))
  }
}

/**
 * Call this before an operation reads keys in order to write them. It may `assume` that they are absent. `collection` is the
 * prefix of the collection's items.
 *
 * It guesses only in an operation that is a transaction of its own. In a larger transaction, the user's code would see
 * the guess. On a store on this host, or without a cache for the operation's other reads, a guess would save nothing.
 */
export const assumeNew = (tx: TxView, collection: Key, keys: ReadonlyArray<Key>): void => {
  if (asAttempt(tx).transaction.isOneOperation) assumeAbsent(tx, collection, keys)
}

/**
 * Like `assumeNew`, also in a larger transaction. That must be Weft's own, so that no user sees the guess. Returns
 * whether it has guessed.
 */
export const assumeAbsent = (tx: TxView, collection: Key, keys: ReadonlyArray<Key>): boolean => {
  const attempt = asAttempt(tx)
  if (!mayGuess(attempt)) return false
  const { capabilities, readCache } = attempt.engine.backend
  if (readCache === undefined || capabilities.reach === "host") return false
  const { unacknowledged } = readerOf(attempt).speculativeReads
  const unknown: Array<Key> = []
  for (const key of keys) {
    const cached = readCache.cell(key)
    if (typeof cached === "object" || unacknowledged.get(key) !== undefined) return false
    if (cached === "unknown") unknown.push(key)
  }
  if (unknown.length === 0) return false
  const { transaction } = attempt
  const insert = transaction.find(Insert.is) ?? transaction.join(new Insert(attempt, collection))
  for (const key of unknown) {
    insert.keys.push(key)
    if (insert.guesses) assume(tx, key, undefined)
  }
  return insert.guesses
}
