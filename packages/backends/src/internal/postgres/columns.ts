/** Converts keys, values and lists to what the driver sends, and back from what it returns. Pure. */
import type { Cell, CommitKeys } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { Value } from "@weft/domain/core/values/Value"
import { asBuffer } from "../shared/bytes.ts"

export const bytesOf = (key: Key): Uint8Array => Buffer.from(key, "latin1")

export const keyOf = (bytes: Uint8Array): Key => asBuffer(bytes).toString("latin1")

/** Copies the bytes. Otherwise a small value in a cache would keep its whole response in memory. */
export const valueOf = (bytes: Uint8Array): Value => new Value(new Uint8Array(bytes))

export const cellOf = (bytes: Uint8Array | null, version: number): Cell | undefined =>
  bytes === null ? undefined : { value: valueOf(bytes), version }

/** An array of numbers as SQL reads it. The driver refuses a list that has both small and large ones. */
export const arrayText = (numbers: ReadonlyArray<number>): string => `{${numbers.join(",")}}`

/** Groups changed keys by their commits. The versions rise. */
export const commitKeysOf = (
  keys: ReadonlyArray<Uint8Array> | null,
  versions: ReadonlyArray<number> | null
): ReadonlyArray<CommitKeys> => {
  const commits: Array<{ readonly version: number; readonly keys: Array<Key> }> = []
  keys?.forEach((key, i) => {
    if (versions![i] === versions![i - 1]) commits.at(-1)!.keys.push(keyOf(key))
    else commits.push({ version: versions![i]!, keys: [keyOf(key)] })
  })
  return commits
}
