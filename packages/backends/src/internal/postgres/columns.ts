/**
 * Converts keys, values and lists to the parameters that PostgreSQL's driver sends, and back from the columns that it
 * returns. Pure.
 */
import type { Cell, CommitKeys } from "@weft/domain/core/commits/Commit"
import { makeCell } from "@weft/domain/core/commits/shortLived"
import { type Channel, everything } from "@weft/domain/core/keys/Channels"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { wakeKeyOf } from "@weft/domain/core/keys/WakeKeys"
import { Value } from "@weft/domain/core/values/Value"
import { asBuffer } from "../shared/bytes.ts"

/**
 * Returns bytes that the driver recognizes. It tests them by `instanceof Uint8Array`. Under jsdom, a `Buffer` fails
 * that test, because the global `Uint8Array` is of another realm.
 */
export const asParam = (bytes: Uint8Array): Uint8Array =>
  isBufferUint8Array ? bytes : new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)

const isBufferUint8Array = Buffer.alloc(0) instanceof Uint8Array

export const bytesOf = (key: Key): Uint8Array => asParam(Buffer.from(key, "latin1"))

export const keyOf = (bytes: Uint8Array): Key => asBuffer(bytes).toString("latin1")

/** Copies the bytes. Otherwise a small value in a cache would keep its whole response in memory. */
export const valueOf = (bytes: Uint8Array): Value => new Value(new Uint8Array(bytes))

export const cellOf = (bytes: Uint8Array | null, version: number): Cell | undefined =>
  bytes === null ? undefined : makeCell(valueOf(bytes), version)

/**
 * Returns channels as SQL takes them: the start and the end of each range of keys, in rising order, and then the wake
 * keys, which are channels that match the end of a key (`Channels.ts`). So a key is in a range if an odd number of
 * bounds are at or below it.
 */
export const channelParams = (
  channels: ReadonlyArray<Channel>
): readonly [bounds: ReadonlyArray<Uint8Array>, wakeKeys: ReadonlyArray<Uint8Array>] => {
  const isWakeKey = (channel: Channel) => wakeKeyOf(channel) === channel
  const bounds: Array<Key> = []
  for (const start of channels.toSorted())
    if (bounds.length === 0 || start >= bounds.at(-1)!) bounds.push(start, prefixEnd(start))
  return [channels.includes(everything) ? [bytesOf("")] : bounds.map(bytesOf), channels.filter(isWakeKey).map(bytesOf)]
}

/** An array of numbers as SQL reads it. The driver refuses a list that has both small and large ones. */
export const arrayText = (numbers: ReadonlyArray<number>): string => `{${numbers.join(",")}}`

/**
 * Groups changed keys by their commits. The versions rise.
 *
 * The key lists are made by `slice`, and not by an array literal. The read cache keeps the lists of small commits for a
 * long time. V8 might then pretenure all arrays of that literal, including the short-lived lists of large commits
 * (`shortLived.ts`).
 */
export const commitKeysOf = (
  keys: ReadonlyArray<Uint8Array> | null,
  versions: ReadonlyArray<number> | null
): ReadonlyArray<CommitKeys> => {
  const commits: Array<CommitKeys> = []
  let from = 0
  keys?.forEach((_, i) => {
    if (i + 1 < keys.length && versions![i] === versions![i + 1]) return
    commits.push({ version: versions![i]!, keys: keys.slice(from, i + 1).map(keyOf) })
    from = i + 1
  })
  return commits
}

/** The longest key, in bytes. An entry of a PostgreSQL index can't be much longer. */
export const maxKeyBytes = 2048
