/**
 * Reads and writes MessagePack, for the scripts on Redis servers and the commands of the Raft store. Supports only what
 * these need: arrays, numbers, byte strings and booleans. Keys are latin1 strings with one byte per character. A general
 * encoder would write them as UTF-8.
 */
import type { Value } from "@weft/domain/core/values/Value"
import { headerBytes, writeTextHeader } from "@weft/domain/core/values/ValueCodec"
import { writeLatin1 } from "./bytes.ts"

/** Bytes of the first buffer of a `Writer`. Node cuts small buffers from a pool, and each new pool takes time. */
const initialBytes = 512

/** V8 keeps a `Uint8Array` of up to this many bytes in its own heap. */
const maxHeapBytes = 64

/** `lastingBytes` returns a view only if that keeps at most this many other bytes alive. */
const maxRetainedBytes = 128

export class Writer {
  private buffer = Buffer.allocUnsafe(initialBytes)
  private at = 0

  /** Bytes written so far. */
  get length(): number {
    return this.at
  }

  /** The message. The writer may not be used after it. */
  finish(): Buffer {
    return this.buffer.subarray(0, this.at)
  }

  /** Begins an array: its `length` elements follow. */
  array(length: number): this {
    this.reserve(5)
    if (length < 16) this.buffer[this.at++] = 0x90 | length
    else {
      this.buffer[this.at] = 0xdd
      this.at = this.buffer.writeUInt32BE(length, this.at + 1)
    }
    return this
  }

  number(n: number): this {
    this.reserve(9)
    if (n >= -32 && n < 128 && Number.isInteger(n)) this.buffer[this.at++] = n
    else if (n === (n & 0xffff)) {
      this.buffer[this.at++] = 0xcd
      this.buffer[this.at++] = n >> 8
      this.buffer[this.at++] = n
    } else {
      this.buffer[this.at] = 0xcb
      this.at = this.buffer.writeDoubleBE(n, this.at + 1)
    }
    return this
  }

  boolean(value: boolean): this {
    this.reserve(1)
    this.buffer[this.at++] = value ? 0xc3 : 0xc2
    return this
  }

  /** A string of latin1 characters. */
  text(text: string): this {
    this.stringHeader(text.length)
    this.at = writeLatin1(this.buffer, this.at, text)
    return this
  }

  bytes(bytes: Uint8Array): this {
    this.stringHeader(bytes.length)
    return this.encoded(bytes)
  }

  /** Appends bytes that another `Writer` has already encoded. */
  encoded(bytes: Uint8Array): this {
    this.reserve(bytes.length)
    this.buffer.set(bytes, this.at)
    this.at += bytes.length
    return this
  }

  /** The bytes of a stored value. */
  value(value: Value): this {
    const { ascii } = value
    this.stringHeader(value.size)
    if (ascii === undefined) {
      value.copyTo(this.buffer, this.at)
      this.at += value.size
      return this
    }
    writeTextHeader(this.buffer, this.at, ascii.schema)
    this.at += headerBytes
    this.at = writeLatin1(this.buffer, this.at, ascii.text)
    return this
  }

  private stringHeader(length: number): void {
    this.reserve(length + 5)
    if (length < 32) this.buffer[this.at++] = 0xa0 | length
    else if (length < 256) {
      this.buffer[this.at++] = 0xd9
      this.buffer[this.at++] = length
    } else {
      this.buffer[this.at] = 0xdb
      this.at = this.buffer.writeUInt32BE(length, this.at + 1)
    }
  }

  private reserve(more: number): void {
    if (this.at + more <= this.buffer.length) return
    const grown = Buffer.allocUnsafe(Math.max(this.buffer.length * 2, this.at + more))
    this.buffer.copy(grown, 0, 0, this.at)
    this.buffer = grown
  }
}

/** Reads a message front to back. The caller must know which type comes next. Any other type throws. */
export class Reader {
  private readonly buffer: Buffer
  private at = 0

  constructor(buffer: Buffer) {
    this.buffer = buffer
  }

  get isAtEnd(): boolean {
    return this.at >= this.buffer.length
  }

  /** The length of the array that begins here. An empty one may come as an empty map. */
  array(): number {
    const tag = this.buffer[this.at++]!
    if (tag >= 0x90 && tag < 0xa0) return tag & 15
    if (tag === 0xdc) return this.uint(2)
    if (tag === 0xdd) return this.uint(4)
    if (tag === 0x80) return 0
    throw this.unexpected("an array", tag)
  }

  /** Whether a number comes next. */
  get isNumber(): boolean {
    const tag = this.buffer[this.at]!
    return tag < 0x80 || tag >= 0xe0 || (tag >= 0xca && tag <= 0xd3)
  }

  number(): number {
    const { buffer } = this
    const tag = buffer[this.at++]!
    if (tag < 0x80) return tag
    if (tag >= 0xe0) return tag - 256
    const at = this.at
    switch (tag) {
      case 0xca:
        this.at += 4
        return buffer.readFloatBE(at)
      case 0xcb:
        this.at += 8
        return buffer.readDoubleBE(at)
      case 0xcc:
        return this.uint(1)
      case 0xcd:
        return this.uint(2)
      case 0xce:
        return this.uint(4)
      case 0xcf:
      case 0xd3:
        this.at += 8
        return buffer.readInt32BE(at) * 0x1_0000_0000 + buffer.readUInt32BE(at + 4)
      case 0xd0:
        this.at += 1
        return buffer.readInt8(at)
      case 0xd1:
        this.at += 2
        return buffer.readInt16BE(at)
      case 0xd2:
        this.at += 4
        return buffer.readInt32BE(at)
    }
    throw this.unexpected("a number", tag)
  }

  /** The latin1 string that begins here. */
  text(): string {
    const length = this.stringLength()
    return this.buffer.toString("latin1", this.at, (this.at += length))
  }

  /** Like `text`, but creates no string if it equals `usual`. */
  textLike(usual: string): string {
    const length = this.stringLength()
    const { at, buffer } = this
    this.at += length
    let same = 0
    while (same < usual.length && buffer[at + same] === usual.charCodeAt(same)) same++
    return same === length && same === usual.length ? usual : buffer.toString("latin1", at, this.at)
  }

  /** A copy of the bytes that begin here, or `undefined` for `false`; the first `skip` are left out. */
  bytes(skip = 0): Uint8Array | undefined {
    if (this.takeFalse()) return undefined
    const length = this.stringLength()
    const bytes = new Uint8Array(length - skip)
    bytes.set(this.buffer.subarray(this.at + skip, (this.at += length)))
    return bytes
  }

  /**
   * Like `bytes`, but may return a view instead of a copy, so the message must not be changed later. A large copy needs
   * a call of `malloc`. A view avoids that, but keeps the whole message in memory. So it is used only if the message
   * has little else in it, such as the response to a single read.
   */
  lastingBytes(skip: number): Uint8Array {
    const { at, buffer } = this
    const length = this.stringLength() - skip
    if (length <= maxHeapBytes || buffer.buffer.byteLength - length > maxRetainedBytes) {
      this.at = at
      return this.bytes(skip)!
    }
    this.at += skip + length
    return new Uint8Array(buffer.buffer, buffer.byteOffset + this.at - length, length)
  }

  /** Skips `false` if it comes next. */
  takeFalse(): boolean {
    if (this.buffer[this.at] !== 0xc2) return false
    this.at++
    return true
  }

  /** Skips `true` if it comes next. */
  takeTrue(): boolean {
    if (this.buffer[this.at] !== 0xc3) return false
    this.at++
    return true
  }

  /** Returns the float64 at the beginning of the next byte string, without advancing. */
  peekDouble(): number {
    const at = this.at
    this.stringLength()
    const number = this.buffer.readDoubleBE(this.at)
    this.at = at
    return number
  }

  private stringLength(): number {
    const tag = this.buffer[this.at++]!
    if (tag >= 0xa0 && tag < 0xc0) return tag & 31
    if (tag === 0xd9) return this.uint(1)
    if (tag === 0xda) return this.uint(2)
    if (tag === 0xdb) return this.uint(4)
    throw this.unexpected("a string", tag)
  }

  private uint(size: number): number {
    const at = this.at
    this.at += size
    return this.buffer.readUIntBE(at, size)
  }

  private unexpected(what: string, tag: number): Error {
    return new Error(`malformed data: byte ${this.at - 1} is ${tag}, where ${what} was expected`)
  }
}
