/**
 * Decides what an operation may know of the writes of its own transaction.
 *
 * Operations must behave the same in one transaction as in successive transactions. But a write gets its version, and
 * an append its stamp, only from the commit. Both will be higher than all that exist now, so an operation can compare
 * them. An operation that would have to return or store them is refused.
 */
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { placeholderStamp } from "../../core/keys/KeyCodec.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import { readMerged } from "../kernel/readMerged.ts"
import type { Item, TxView } from "../kernel/TxView.ts"
import { adviceIn } from "../context/advice.ts"

/**
 * The error for a call that needs the version or stamp of an uncommitted write of its own transaction. `lack` says what
 * is missing, such as "The job cannot end".
 */
export const needsCommit = (lack: string, remedy: string, key?: Key): StoreError =>
  invalidInput(
    `${lack} before this transaction has committed. This call did nothing. ${remedy}`,
    key === undefined ? {} : { key }
  )

/**
 * Whether a cell has a version that the caller has read earlier. Always `false` if this transaction has written the
 * cell.
 */
export const hasVersion = (tx: TxView, key: Key, version: Version): boolean =>
  !tx.hasWritten(key) && tx.versionOf(key) === version

/**
 * Returns the version of a cell that exists. Throws `StoreError` (`InvalidInput`) if this transaction has written the
 * cell.
 */
export const committedVersion = (tx: TxView, collection: string, key: Key): Version => {
  if (!tx.hasWritten(key)) return tx.versionOf(key)
  throw needsCommit(
    `The value that was just written to ${JSON.stringify(collection)} has no version`,
    adviceIn(tx, {
      inside: "Use `get`.",
      outside: "Or call `getVersioned` after the transaction. `Tx.versioned` around it returns the new version."
    }),
    key
  )
}

const firstPlaceholder = /* @__PURE__ */ placeholderStamp(0)

/**
 * Returns `suffix`, the end of a key from its stamp on. Throws `StoreError` (`InvalidInput`) if this transaction has
 * appended the key.
 */
export const committedStamp = (collection: string, suffix: Key): Key => {
  if (suffix < firstPlaceholder) return suffix
  throw needsCommit(
    `This call needs the position of an item that was just added to ${JSON.stringify(collection)}. The item has none`,
    "Make the call before you publish or offer, or in a later transaction."
  )
}

/** Like `tx.peek`, but with read-your-writes. Use it for a result whose read must cause no conflict. */
export const peekWithOwnWrites = (tx: TxView, range: Range): ReadonlyArray<Item> => {
  const { journal, parent } = asAttempt(tx)
  const peek = (chunk: Range) => (parent === undefined ? tx.peek(chunk) : peekWithOwnWrites(parent, chunk))
  if (!journal.hasWrites) return peek(range)
  const read = (chunk: Range) => peek(chunk).map(({ key, value }) => ({ key, cell: { value, version: 0 } }))
  return readMerged(journal, range, range.limit ?? Number.POSITIVE_INFINITY, read, ({ key }) => tx.get(key)!).items
}
