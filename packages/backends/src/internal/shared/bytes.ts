/**
 * Writes and reads the parts of log rows and of blocks of cells: numbers, keys and values. Pure.
 *
 * - Numbers of a fixed width are big endian. A varint is little-endian base 128, and holds every safe integer from 0 on.
 * - A key is stored as its difference from the key before: how many bytes they share (varint), how many follow (varint),
 *   and those bytes.
 */
import type { Key } from "@weft/domain/core/keys/Key"
import type { Value } from "@weft/domain/core/values/Value"
import { headerBytes, writeTextHeader } from "@weft/domain/core/values/ValueCodec"

/** For strings up to this length, in characters, a loop is faster than a call of Buffer. */
const maxLoopLength = 48

/** Initial size of a writer's buffer. A buffer above the second size is not used again. In bytes. */
const initialBytes = 64 * 1024
const maxKeptBytes = 16 * 1024 * 1024

/** The length of the longest prefix of both keys. */
export const sharedLength = (a: Key, b: Key): number => {
  const most = Math.min(a.length, b.length)
  let length = 0
  while (length < most && a.charCodeAt(length) === b.charCodeAt(length)) length++
  return length
}

export const varintBytes = (n: number): number => {
  let bytes = 1
  for (let limit = 0x80; n >= limit; limit *= 0x80) bytes++
  return bytes
}

/** Writes into one buffer that grows by doubling and is used again after `reset`. */
export class ByteWriter {
  private bytes = Buffer.allocUnsafe(initialBytes)
  private at = 0

  reset(): void {
    this.at = 0
    if (this.bytes.length > maxKeptBytes) this.bytes = Buffer.allocUnsafe(initialBytes)
  }

  /** What was written since the last `reset`. Valid until the next one. */
  get written(): Buffer {
    return this.bytes.subarray(0, this.at)
  }

  u8(n: number): void {
    this.reserve(1)
    this.bytes[this.at++] = n
  }

  u32(n: number): void {
    this.reserve(4)
    this.at = this.bytes.writeUInt32BE(n, this.at)
  }

  f64(n: number): void {
    this.reserve(8)
    this.at = this.bytes.writeDoubleBE(n, this.at)
  }

  varint(n: number): void {
    this.reserve(8)
    for (; n >= 0x80; n = Math.floor(n / 0x80)) this.bytes[this.at++] = (n & 0x7f) | 0x80
    this.bytes[this.at++] = n
  }

  key(key: Key, previous: Key): void {
    this.keyFrom(key, sharedLength(key, previous))
  }

  /** Writes a key that has `shared` bytes in common with the one before. */
  keyFrom(key: Key, shared: number): void {
    this.varint(shared)
    this.varint(key.length - shared)
    this.latin1(key, shared)
  }

  copy(source: Buffer, start: number, end: number): void {
    this.reserve(end - start)
    this.at += source.copy(this.bytes, this.at, start, end)
  }

  /** Writes the characters of a string from `from` on, without its length. */
  latin1(text: string, from = 0): void {
    const length = text.length - from
    this.reserve(length)
    const { at, bytes } = this
    if (length > maxLoopLength) bytes.write(text.slice(from), at, "latin1")
    else for (let i = 0; i < length; i++) bytes[at + i] = text.charCodeAt(from + i)
    this.at += length
  }

  /** Writes the bytes of a value, without their length. */
  value(value: Value): void {
    const { ascii, size } = value
    this.reserve(size)
    if (ascii === undefined) {
      value.copyTo(this.bytes, this.at)
      this.at += size
      return
    }
    writeTextHeader(this.bytes, this.at, ascii.schema)
    this.at += headerBytes
    this.latin1(ascii.text)
  }

  private reserve(more: number): void {
    if (this.at + more <= this.bytes.length) return
    const grown = Buffer.allocUnsafe(Math.max(this.bytes.length * 2, this.at + more))
    this.bytes.copy(grown, 0, 0, this.at)
    this.bytes = grown
  }
}

/**
 * The last key that any reader has read. The next key is stored as its difference from this one. All readers share the
 * buffer, so two of them must not interleave their reads of keys.
 */
let lastKeyBuffer = Buffer.allocUnsafeSlow(256)

/** Reads bytes whose checksum was verified. */
export class ByteReader {
  readonly bytes: Buffer
  at: number

  constructor(bytes: Buffer, at = 0) {
    this.bytes = bytes
    this.at = at
  }

  u8(): number {
    return this.bytes[this.at++]!
  }

  u32(): number {
    this.at += 4
    return this.bytes.readUInt32BE(this.at - 4)
  }

  f64(): number {
    this.at += 8
    return this.bytes.readDoubleBE(this.at - 8)
  }

  varint(): number {
    let byte = this.bytes[this.at++]!
    let n = byte & 0x7f
    for (let scale = 0x80; byte >= 0x80; scale *= 0x80) {
      byte = this.bytes[this.at++]!
      n += (byte & 0x7f) * scale
    }
    return n
  }

  latin1(length: number): string {
    this.at += length
    return this.bytes.toString("latin1", this.at - length, this.at)
  }

  /** Reads a key that was written after the last one that this method has read. */
  key(): Key {
    const length = this.passKey()
    return lastKeyBuffer.toString("latin1", 0, length)
  }

  /**
   * Like `key`, but makes no string. Returns the length of the key. Unlike after `skipKey`, the next key can still be
   * decoded.
   */
  passKey(): number {
    const shared = this.varint()
    const length = shared + this.varint()
    if (length > lastKeyBuffer.length) lastKeyBuffer = Buffer.concat([lastKeyBuffer], 2 * length)
    for (let i = shared; i < length; i++) lastKeyBuffer[i] = this.bytes[this.at++]!
    return length
  }

  skipKey(): void {
    this.varint()
    this.skip(this.varint())
  }

  skip(length: number): void {
    this.at += length
  }

  /** The next bytes, without a copy. */
  view(length: number): Uint8Array {
    this.at += length
    return new Uint8Array(this.bytes.buffer, this.bytes.byteOffset + this.at - length, length)
  }
}

export const asBuffer = ({ buffer, byteLength, byteOffset }: Uint8Array): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength)

/** Up to this length, a loop copies faster than a call into Node. */
const maxLoopedBytes = 32

/** Writes a string with one byte for each character, and returns where it ends. */
export const writeLatin1 = (to: Buffer, at: number, text: string): number => {
  if (text.length > maxLoopedBytes) to.write(text, at, "latin1")
  else for (let i = 0; i < text.length; i++) to[at + i] = text.charCodeAt(i)
  return at + text.length
}
