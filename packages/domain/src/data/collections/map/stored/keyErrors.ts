/** The error messages of `IndexCells.ts` that say why an entry can't have its keys in an index or a total. */
import { limitExceeded, undecodable } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { atKey, formatEntry } from "../../../../core/keys/KeyDecode.ts"
import { wouldStoreInClear } from "../../../schema/keys/encryptedParts.ts"
import type { Keyed } from "../MapTypes.ts"

/**
 * Says why an entry has no valid keys. It mentions `of`, the function that gives the keys, only if the user has
 * declared one.
 */
export const whyNoKeys = (kind: "index" | "total", { fields }: Keyed<any, any>): string => {
  if (fields === undefined)
    return kind === "total" ? "`of` or `sum` fails for it" : "`of` throws, or returns an invalid key"
  return `its fields ${JSON.stringify(fields)} give no valid key${kind === "total" ? ", or `sum` fails for it" : ""}`
}

export const tooLongTogether = (length: number, max: number): string =>
  `its key and its index key are too long together (${length} bytes, and keyBytes is ${max})`

/** `label` names the index. */
export const indexKeyTooLong = (label: string, cellKey: Key, length: number, max: number): StoreError =>
  limitExceeded(
    `The ${label} can't take ${formatEntry(cellKey)}: ${tooLongTogether(length, max)}. Nothing was written. ` +
      "Shorten the indexed value, or declare the index with `key` and `of`, and return a hash or a prefix of that value",
    { limit: "keyBytes", max, actual: length, ...atKey(cellKey) }
  )

/** The error for a stored entry that has no valid index cells. */
export const cannotIndex = (cellKey: Key, why: string): StoreError =>
  undecodable(
    `The entry is unchanged, but ${why}. Change or remove the entry, or correct the index and raise its \`version\``,
    atKey(cellKey)
  )

/** The error for a stored entry whose index cells would have an encrypted part. No change of the entry cures that. */
export const cannotIndexSecret = (cellKey: Key, label: string): StoreError =>
  undecodable(wouldStoreInClear(label).reason.message, atKey(cellKey))
