/**
 * Writes the varints, strings and sizes of `SchemaBinary` into a buffer, for `FastCodec.ts`. For a value that it can't
 * write, it *declines*: it throws, and the caller falls back on `SchemaBinary`.
 */
import { isShortInteger, PayloadKind, powers, scaleOf, toUnsigned } from "./numbers.ts"
import { decline } from "./decline.ts"

const utf8 = new TextEncoder()
const scratch = new DataView(new ArrayBuffer(8))

/** For a string of up to this many characters, a loop is faster than `TextEncoder`. */
const maxLoopLength = 96

/** For up to this many bytes, a loop copies faster than making a view. */
export const maxLoopBytes = 96

/**
 * A typed array ignores a write beyond its end, so the methods need not test for room. If `at` ends up beyond the buffer, the
 * bytes are incomplete, and a buffer of `at` bytes is large enough.
 */
export class Writer {
  readonly bytes: Uint8Array
  at = 0
  /** Counts the strings, structs and other values with a size. The time of writing depends mostly on their number. */
  sizeCount = 0

  constructor(capacityBytes: number) {
    this.bytes = new Uint8Array(capacityBytes)
  }

  byte(byte: number): void {
    this.bytes[this.at++] = byte
  }

  /** Writes a few bytes, such as a tag. */
  append(few: ReadonlyArray<number>): void {
    const { at, bytes } = this
    for (let i = 0; i < few.length; i++) bytes[at + i] = few[i]!
    this.at = at + few.length
  }

  /** Writes the bytes of `source`, beginning at the offset `from`. */
  copy(source: Uint8Array, from = 0): void {
    const { at, bytes } = this
    const size = source.length - from
    this.at += size
    if (size <= maxLoopBytes) for (let i = 0; i < size; i++) bytes[at + i] = source[from + i]!
    // Unlike an assignment, `set` throws beyond the end.
    else if (this.at <= bytes.length) bytes.set(source.subarray(from), at)
  }

  varint(n: number): void {
    for (; n >= 0x80; n = n < 0x8000_0000 ? n >>> 7 : Math.floor(n / 0x80)) this.byte((n & 0x7f) | 0x80)
    this.byte(n)
  }

  /** Writes a signed varint, which is twice the magnitude plus the sign. Declines an integer that is not safe. */
  integer(n: number): void {
    const magnitude = Math.abs(n)
    if (magnitude < 2 ** 52) return this.varint(toUnsigned(n))
    // Twice the magnitude would not be exact, so its lowest bits are written apart.
    this.byte(toUnsigned(Number.isSafeInteger(n) ? n % 0x40 : decline()) | 0x80)
    this.varint(Math.floor(magnitude / 0x40))
  }

  /** Writes a number in its shortest form. Returns the `PayloadKind` of that form. */
  number(n: number): number {
    if (isShortInteger(n)) {
      this.integer(n)
      return PayloadKind.varint
    }
    const scale = scaleOf(n)
    if (scale === 0) {
      this.float64(n)
      return PayloadKind.float64
    }
    this.integer(Math.round(n * powers[scale]!))
    this.byte(scale)
    return PayloadKind.decimal
  }

  float64(n: number): void {
    scratch.setFloat64(0, n, true)
    for (let i = 0; i < 8; i++) this.byte(scratch.getUint8(i))
  }

  /** Writes the lowest 32 bits of an integer. */
  int32(n: number): void {
    for (let shift = 0; shift < 32; shift += 8) this.byte(n >> shift)
  }

  /** Declines a string with a lone surrogate, which UTF-8 would change. */
  string(text: string): void {
    const { at, bytes } = this
    const { length } = text
    let ascii = 0
    for (const end = length <= maxLoopLength ? length : 0; ascii < end; ascii++) {
      const code = text.charCodeAt(ascii)
      if (code >= 0x80) break
      bytes[at + ascii] = code
    }
    if (ascii === length) this.at += length
    else if (!text.isWellFormed()) decline()
    // The string may not fit. Only `at` moves, so that the caller tries again with a larger buffer.
    else if (at + 3 * length > bytes.length) this.at += 3 * length
    else this.at += utf8.encodeInto(text, bytes.subarray(at)).written
  }

  /** Leaves one byte for the size of what follows. Pass the result to `endSized`. */
  beginSized(): number {
    this.sizeCount++
    return this.at++
  }

  /**
   * Stores the size of what was written since `beginSized`, times `factor`. If the size needs more than the one byte
   * that was left for it, moves what was written to make room.
   */
  endSized(sizeAt: number, factor = 1): void {
    const size = this.at - sizeAt - 1
    const code = size * factor
    if (code < 0x80) {
      this.bytes[sizeAt] = code
      return
    }
    const codeBytes = Math.ceil((32 - Math.clz32(code)) / 7)
    this.bytes.copyWithin(sizeAt + codeBytes, sizeAt + 1, this.at)
    this.at = sizeAt
    this.varint(code)
    this.at += size
  }
}

/** Returns the bytes of a varint. */
export const varintOf = (n: number): ReadonlyArray<number> =>
  n < 0x80 ? [n] : [(n % 0x80) | 0x80, ...varintOf(Math.floor(n / 0x80))]
