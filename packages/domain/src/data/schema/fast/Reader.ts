/**
 * Reads the varints, numbers and strings of `SchemaBinary`, for `FastCodec.ts`. It accepts what `Writer.ts` writes. For
 * all other bytes it *declines*: it throws, and the caller falls back on `SchemaBinary`.
 */
import { powers, toSigned } from "./numbers.ts"
import { decline } from "./decline.ts"

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })
const scratch = new DataView(new ArrayBuffer(8))

/** For a string of up to this many bytes, `String.fromCharCode` is faster than `TextDecoder`. */
const maxLoopBytes = 64

/**
 * Reusable arrays for the arguments of `String.fromCharCode`, one for each length. A single call makes a flat string,
 * whereas `+=` would make V8 keep it in pieces.
 */
const codesByLength: Array<Array<number> | undefined> = []

/**
 * A position in the bytes of a value. It does not stop a `NodeCodec` from reading beyond the end of its own value. But
 * `at` never goes back, so `readUpTo` notices that afterwards, and declines.
 */
export class Reader {
  private readonly bytes: Uint8Array
  at: number

  constructor(bytes: Uint8Array, at: number) {
    this.bytes = bytes
    this.at = at
  }

  byte(): number {
    return this.at < this.bytes.length ? this.bytes[this.at++]! : decline()
  }

  /**
   * Skips the bytes `expected`, such as the id of a field, if they come next and end before `end`. The bits `kindBits`
   * of the first byte may have any value, and are returned. Returns -1 if other bytes come next.
   */
  skipIfNext(expected: ReadonlyArray<number>, end: number, kindBits: number): number {
    const { at, bytes } = this
    if (at + expected.length > end || (bytes[at]! & ~kindBits) !== expected[0]) return -1
    for (let i = 1; i < expected.length; i++) if (bytes[at + i] !== expected[i]) return -1
    this.at += expected.length
    return bytes[at]! & kindBits
  }

  varint(): number {
    let byte = this.byte()
    if (byte < 0x80) return byte
    let n = byte & 0x7f
    for (let scale = 0x80; byte >= 0x80; scale *= 0x80) {
      byte = scale <= 2 ** 49 ? this.byte() : decline()
      n += (byte & 0x7f) * scale
    }
    return n <= Number.MAX_SAFE_INTEGER ? n : decline()
  }

  integer(): number {
    const first = this.byte()
    if (first < 0x80) return toSigned(first)
    // The whole varint may be too large to be exact, so its first byte is taken apart.
    const magnitude = this.varint() * 0x40 + ((first & 0x7f) >> 1)
    return magnitude > Number.MAX_SAFE_INTEGER ? decline() : first % 2 === 0 ? magnitude : -magnitude
  }

  /**
   * Reads a number that ends at `end`. Its size tells its form: 8 bytes are a float, and fewer are an integer, perhaps
   * followed by the scale of a decimal.
   */
  number(end: number): number {
    if (end - this.at >= 8) return this.float64()
    const n = this.integer()
    return this.at === end ? n : n / this.divisor()
  }

  /** Reads the scale of a decimal, and returns the power of ten by which its digits must be divided. */
  divisor(): number {
    const scale = this.byte()
    return scale > 0 && scale < powers.length ? powers[scale]! : decline()
  }

  float64(): number {
    for (let i = 0; i < 8; i++) scratch.setUint8(i, this.byte())
    return scratch.getFloat64(0, true)
  }

  int32(): number {
    return this.byte() | (this.byte() << 8) | (this.byte() << 16) | (this.byte() << 24)
  }

  string(end: number): string {
    const { at, bytes } = this
    const length = end >= at ? end - at : decline()
    this.at = end
    if (length <= maxLoopBytes) {
      const codes = (codesByLength[length] ??= Array.from({ length }, () => 0))
      let all = 0
      for (let i = 0; i < length; i++) all |= codes[i] = bytes[at + i]!
      if (all < 0x80) return String.fromCharCode.apply(null, codes)
    }
    return utf8.decode(bytes.subarray(at, end))
  }

  /** Returns the bytes from `start` to the current position, without a copy. */
  viewFrom(start: number): Uint8Array {
    return this.bytes.subarray(start, this.at)
  }

  /** Returns the offset `size` bytes further on. */
  endOf(size: number): number {
    return Number.isInteger(size) && this.at + size <= this.bytes.length ? this.at + size : decline()
  }
}
