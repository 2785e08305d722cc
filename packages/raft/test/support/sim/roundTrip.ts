/**
 * Encodes log entries and descriptions of snapshots to bytes and decodes them again, as a real disk would. Some simulated
 * runs use this. In others, a disk keeps the objects, which is faster. Also decodes corrupted messages.
 */
import { MalformedBytes, Reader, Writer } from "../../../src/core/encoding/Bytes.ts"
import { decodeMessage } from "../../../src/core/encoding/Codec.ts"
import { readEntry, readMeta, writeEntry, writeMeta } from "../../../src/core/encoding/EntryCodec.ts"
import type { PersistWork, Restored, SnapshotMeta } from "../../../src/core/Types.ts"
import type { SeededRandom } from "./Random.ts"

export const bytesOf = <A>(value: A, write: (writer: Writer, value: A) => void): Uint8Array => {
  const writer = new Writer(256)
  write(writer, value)
  return writer.done()
}

/** Returns a value as read back from its bytes. Throws `MalformedBytes` if some are left over. */
export const roundTrip = <A>(value: A, write: (writer: Writer, value: A) => void, read: (reader: Reader) => A): A => {
  const reader = new Reader(bytesOf(value, write))
  const result = read(reader)
  reader.end()
  return result
}

/** Returns a write as read back from bytes. */
export const roundTripWork = (work: PersistWork): PersistWork => ({
  ...work,
  entries: work.entries.map((entry) => roundTrip(entry, writeEntry, readEntry))
})

/** Returns a snapshot description as read back from bytes. */
export const roundTripMeta = (meta: SnapshotMeta): SnapshotMeta => roundTrip(meta, writeMeta, readMeta)

/** Reports the same corruption in more ranges, because a storage may report each block separately. */
export const splitCorruption = (restored: Restored, random: SeededRandom): Restored => ({
  ...restored,
  corrupted: restored.corrupted.flatMap(({ from, to }) => {
    if (from === to || random.chance(0.5)) return [{ from, to }]
    const end = random.between(from, to - 1)
    return [
      { from, to: end },
      { from: end + 1, to }
    ]
  })
})

/** Shortens or extends the bytes, or overwrites a few of them. */
const corruptBytes = (bytes: Uint8Array, random: SeededRandom): Uint8Array => {
  const way = random.below(5)
  if (way === 0) return bytes.slice(0, random.below(bytes.length))
  if (way === 1) return Uint8Array.from([...bytes, random.below(256)])
  const spoilt = bytes.slice()
  const from = random.below(bytes.length)
  // Several bytes 0xff in a row make a number that does not end. A single wrong byte makes a wrong kind, flag or length.
  const length = way === 2 ? random.between(1, 12) : 1
  for (let at = from; at < Math.min(bytes.length, from + length); at++)
    spoilt[at] = way === 2 ? 0xff : random.below(256)
  return spoilt
}

/**
 * Corrupts a message, then decodes it. A transport's checksum would reject it, so the message is lost. Without a checksum,
 * the codec must still return a message or throw `MalformedBytes`. Returns any other error.
 */
export const unexpectedDecodeError = (bytes: Uint8Array, random: SeededRandom): unknown => {
  try {
    decodeMessage(corruptBytes(bytes, random))
  } catch (error) {
    return MalformedBytes.is(error) ? undefined : error
  }
  return undefined
}
