/**
 * Encodes and decodes the bytes of a backup. All numbers are big endian.
 *
 * | part | bytes |
 * |---|---|
 * | header | `WEFT BACKUP\n`, then the number of the format (4) |
 * | frame, many times | the length of its body (4), the same with all bits flipped (4), the body, a checksum (32) |
 * | body of records | 1, then for each record: the lengths of its key (4) and its value (4), the key, the value |
 * | body of the last frame | 2, the version of the store (float64), the wall time in milliseconds since 1970 (float64), the identity of the store |
 * | end of that body, in a backup of all partitions | a zero byte, then `Summary.partition` as JSON |
 *
 * A record sets a key. If the length of its value is `ffffffff`, it deletes the key. The last record of a key counts.
 *
 * A checksum is the SHA-256 of the checksum before it (at first the header), and of the frame. So frames can't be lost,
 * repeated or exchanged unnoticed, and the last checksum identifies the backup.
 */
import { WebCrypto } from "effect/crypto/WebCrypto"
import * as Effect from "effect/Effect"
import * as Hex from "effect/encoding/Hex"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { corrupt, invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { fromBytes, type Key, toBytes } from "../../core/keys/Key.ts"
import { Value } from "../../core/values/Value.ts"
import type { Summary } from "./BackupTypes.ts"

/** The format that this version of Weft writes and reads. */
const format = 1

const magic = "WEFT BACKUP\n"
const headerBytes = magic.length + 4
const lengthsBytes = 8
const checksumBytes = 32
const bodyKinds = { records: 1, end: 2 } as const
const tombstoneLength = 0xffff_ffff

/** The maximum size of the records of one frame, in bytes. A larger record has a frame of its own. */
const maxFrameBytes = 1024 * 1024

/** Sets a key, or deletes it if it has no value. */
export interface BackupRecord {
  readonly key: Key
  readonly value: Value | undefined
}

export type Frame =
  | { readonly _tag: "Records"; readonly records: ReadonlyArray<BackupRecord> }
  | ({ readonly _tag: "End" } & Pick<Summary, "identity" | "partition" | "takenMillis" | "version">)

/** A frame that was read. `endBytes`: where it ends in the backup. */
export type CheckedFrame = Frame & { readonly checksum: string; readonly endBytes: number }

export const bytesOf = ({ key, value }: BackupRecord): number => key.length + (value?.size ?? 0)

/** Splits records into groups of at most `maxRecords` records and `maxBytes` bytes. A larger record is alone. */
export const inGroups = (
  records: ReadonlyArray<BackupRecord>,
  maxBytes: number,
  maxRecords = Number.POSITIVE_INFINITY
): ReadonlyArray<ReadonlyArray<BackupRecord>> => {
  const groups: Array<Array<BackupRecord>> = []
  let bytes = Number.POSITIVE_INFINITY
  for (const record of records) {
    bytes += bytesOf(record)
    if (bytes > maxBytes || groups.at(-1)!.length >= maxRecords) {
      groups.push([])
      bytes = bytesOf(record)
    }
    groups.at(-1)!.push(record)
  }
  return groups
}

const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)

const concat = (chunks: ReadonlyArray<Uint8Array>): Uint8Array<ArrayBuffer> => {
  const all = new Uint8Array(chunks.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const chunk of chunks) {
    all.set(chunk, at)
    at += chunk.length
  }
  return all
}

const twoLengths = (first: number, second: number): Uint8Array => {
  const bytes = new Uint8Array(lengthsBytes)
  viewOf(bytes).setUint32(0, first)
  viewOf(bytes).setUint32(4, second)
  return bytes
}

const header = concat([toBytes(magic), Uint8Array.of(0, 0, 0, format)])

const checksumOf = (before: Uint8Array, frame: Uint8Array): Effect.Effect<Uint8Array> =>
  WebCrypto.use(({ subtle }) =>
    Effect.promise(async () => new Uint8Array(await subtle.digest("SHA-256", concat([before, frame]))))
  )

const recordsBody = (records: ReadonlyArray<BackupRecord>): Uint8Array => {
  const body = new Uint8Array(records.reduce((sum, record) => sum + lengthsBytes + bytesOf(record), 1))
  const view = viewOf(body)
  body[0] = bodyKinds.records
  let at = 1
  for (const { key, value } of records) {
    view.setUint32(at, key.length)
    view.setUint32(at + 4, value?.size ?? tombstoneLength)
    at += lengthsBytes
    for (let i = 0; i < key.length; i++) body[at++] = key.charCodeAt(i)
    if (value !== undefined) body.set(value.bytes, at)
    at += value?.size ?? 0
  }
  return body
}

const bodiesOf = (frame: Frame): ReadonlyArray<Uint8Array> => {
  if (frame._tag === "Records") return inGroups(frame.records, maxFrameBytes).map(recordsBody)
  const body = new Uint8Array(17)
  body[0] = bodyKinds.end
  viewOf(body).setFloat64(1, frame.version)
  viewOf(body).setFloat64(9, frame.takenMillis)
  const text = frame.partition === undefined ? frame.identity : `${frame.identity}\0${JSON.stringify(frame.partition)}`
  return [concat([body, new TextEncoder().encode(text)])]
}

/** Encodes frames. Emits nothing before the first one has come. */
export const encode = <E, R>(frames: Stream.Stream<Frame, E, R>): Stream.Stream<Uint8Array, E, R> =>
  Stream.suspend(() => {
    let before: Uint8Array = header
    return Stream.mapEffect(Stream.flattenIterable(Stream.map(frames, bodiesOf)), (body) => {
      const frame = concat([twoLengths(body.length, ~body.length), body])
      return Effect.map(checksumOf(before, frame), (checksum) => {
        const bytes = concat(before === header ? [header, frame, checksum] : [frame, checksum])
        before = checksum
        return bytes
      })
    })
  })

/** Decodes a backup. Emits only frames whose checksum is right. Fails with `Corrupt` unless it ends with the last frame. */
export const decode = <E, R>(bytes: Stream.Stream<Uint8Array, E, R>): Stream.Stream<CheckedFrame, E | StoreError, R> =>
  Stream.suspend(() => {
    const decoder = new Decoder()
    return bytes.pipe(
      Stream.flatMap((chunk) => decoder.add(chunk)),
      Stream.concat(Stream.drain(Stream.fromEffect(Effect.suspend(() => decoder.finish()))))
    )
  })

class Decoder {
  private chunks: Array<Uint8Array> = []
  private bufferedBytes = 0
  /** Where the buffered bytes begin in the backup. */
  private offset = 0
  private checksum: Uint8Array = header
  private hasEnded = false

  /** Streams the frames that are complete with this chunk. */
  add(chunk: Uint8Array): Stream.Stream<CheckedFrame, StoreError> {
    this.chunks.push(chunk)
    this.bufferedBytes += chunk.length
    return Stream.unfold(undefined, () =>
      Effect.map(this.nextFrame(), (frame) => frame && ([frame, undefined] as const))
    )
  }

  finish(): Effect.Effect<void, StoreError> {
    if (this.hasEnded) return Effect.void
    const bytes = this.offset + this.bufferedBytes
    return failCorrupt(`is not complete: it ends after ${bytes} bytes, without its last frame`)
  }

  /** Returns the next `count` bytes, or `undefined` if they have not come yet. */
  private peek(count: number): Uint8Array | undefined {
    if (this.bufferedBytes < count) return undefined
    if (this.chunks[0]!.length < count) this.chunks = [concat(this.chunks)]
    return this.chunks[0]!.subarray(0, count)
  }

  /** Drops bytes that `peek` has returned. */
  private skip(count: number): void {
    this.chunks[0] = this.chunks[0]!.subarray(count)
    this.bufferedBytes -= count
    this.offset += count
  }

  private nextFrame(): Effect.Effect<CheckedFrame | undefined, StoreError> {
    if (this.hasEnded && this.bufferedBytes > 0)
      return failCorrupt(`has more bytes after its end, at byte ${this.offset}`)
    if (this.offset === 0) {
      const found = this.peek(headerBytes)
      if (found === undefined) return Effect.undefined
      if (fromBytes(found) !== fromBytes(header)) return Effect.fail(badHeaderError(found))
      this.skip(headerBytes)
    }
    const lengths = this.peek(lengthsBytes)
    if (lengths === undefined) return Effect.undefined
    const length = viewOf(lengths).getUint32(0)
    // The checksum comes only at the end of the frame. A corrupt length could make the decoder buffer gigabytes before
    // that, so the length is checked by its flipped copy first.
    if (viewOf(lengths).getInt32(4) !== ~length) return failCorrupt(`is corrupt at byte ${this.offset}`)
    const frame = this.peek(lengthsBytes + length + checksumBytes)
    if (frame === undefined) return Effect.undefined
    return Effect.flatMap(checksumOf(this.checksum, frame.subarray(0, -checksumBytes)), (expected) => {
      const [checksum, endBytes] = [Hex.encode(expected), this.offset + frame.length]
      const checksumMatches = checksum === Hex.encode(frame.subarray(-checksumBytes))
      const decoded = checksumMatches ? frameOf(frame.subarray(lengthsBytes, -checksumBytes)) : undefined
      if (decoded === undefined) return failCorrupt(`is corrupt between its bytes ${this.offset} and ${endBytes}`)
      this.skip(frame.length)
      this.checksum = expected
      this.hasEnded = decoded._tag === "End"
      return Effect.succeed({ ...decoded, checksum, endBytes })
    })
  }
}

const decodePartition = Schema.decodeOption(
  Schema.fromJsonString(Schema.Struct({ backup: Schema.String, index: Schema.Int, count: Schema.Int }))
)

/** Returns `undefined` for a malformed body. */
const frameOf = (body: Uint8Array): Frame | undefined => {
  const view = viewOf(body)
  if (body[0] === bodyKinds.end && body.length >= 17) {
    const version = view.getFloat64(1)
    const isVersion = Number.isSafeInteger(version) && version >= 0
    const [identity = "", json] = new TextDecoder().decode(body.subarray(17)).split("\0")
    if (!isVersion) return undefined
    const end: Frame = { _tag: "End", version, takenMillis: view.getFloat64(9), identity }
    if (json === undefined) return end
    return Option.getOrUndefined(Option.map(decodePartition(json), (partition) => ({ ...end, partition })))
  }
  const records: Array<BackupRecord> = []
  let at = 1
  while (at + lengthsBytes <= body.length) {
    const [keyEnd, valueBytes] = [at + lengthsBytes + view.getUint32(at), view.getUint32(at + 4)]
    const key = fromBytes(body.subarray(at + lengthsBytes, keyEnd))
    at = valueBytes === tombstoneLength ? keyEnd : keyEnd + valueBytes
    // Copies the value, because a store in memory would otherwise keep the whole frame.
    const value = valueBytes === tombstoneLength ? undefined : new Value(new Uint8Array(body.subarray(keyEnd, at)))
    records.push({ key, value })
  }
  return body[0] === bodyKinds.records && at === body.length ? { _tag: "Records", records } : undefined
}

const failCorrupt = (what: string): Effect.Effect<never, StoreError> =>
  Effect.fail(corrupt(`The backup ${what}. Nothing was changed. Use another backup`))

const badHeaderError = (found: Uint8Array): StoreError => {
  const text = fromBytes(found)
  if (text.startsWith(magic)) {
    const message = `The backup has format ${viewOf(found).getUint32(magic.length)}, and this version of Weft reads format ${format}. Nothing was changed. Use the version that wrote it`
    return invalidInput(message)
  }
  const advice = text.startsWith("SQLite")
    ? "If it is a file store, back that up first: `weft backup NEW --store file:PATH`"
    : "Use a file that `weft backup` wrote. For an export, use `weft import`"
  return corrupt(`This is not a Weft backup. Nothing was changed. ${advice}`)
}
