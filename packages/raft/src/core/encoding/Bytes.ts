/**
 * Writes numbers, text and byte arrays into one array of bytes, and reads them back. All binary formats of the Raft
 * core are built on it.
 *
 * Integers up to 2^53 - 1 take as few bytes as they need (LEB128). Text and byte arrays follow their length. The reader
 * checks bounds and throws `MalformedBytes`.
 */
import { typeId } from "../typeId.ts"

/** The bytes have an unexpected format: another protocol, or corruption that a checksum should have found. */
export class MalformedBytes extends Error {
  static readonly is = typeId(this, "MalformedBytes")
  override readonly name = "MalformedBytes"
  constructor(what: string, offset: number) {
    super(
      `cannot read ${what} at byte ${offset}: the bytes are incomplete or not in this format. None of them were used`
    )
  }
}

/** Joins byte arrays. A single one is returned as a view of the same memory. Never a `Buffer`. */
export const joinBytes = (chunks: ReadonlyArray<Uint8Array>): Uint8Array => {
  const [only] = chunks
  if (only !== undefined && chunks.length === 1) return new Uint8Array(only.buffer, only.byteOffset, only.byteLength)
  const bytes = new Uint8Array(chunks.reduce((sum, chunk) => sum + chunk.length, 0))
  let offset = 0
  for (const chunk of chunks) {
    bytes.set(chunk, offset)
    offset += chunk.length
  }
  return bytes
}

const encoder = new TextEncoder()
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })

/**
 * ASCII strings up to this length are converted by a loop in this file, which is faster than calling `TextEncoder` or
 * `TextDecoder`.
 */
const maxShortText = 32

/**
 * Scratch memory to convert one float at a time. Creating a `DataView` for each message would cost more than the
 * conversion.
 */
const float = new DataView(new ArrayBuffer(8))
const floatBytes = new Uint8Array(float.buffer)

export class Writer {
  protected bytes: Uint8Array
  protected length = 0

  /** Writes into `bytes`, and into larger ones when these are full. */
  constructor(sizeHint = 64, bytes: Uint8Array = new Uint8Array(sizeHint)) {
    this.bytes = bytes
  }

  /** Bytes written so far. */
  get size(): number {
    return this.length
  }

  protected reserve(size: number): void {
    if (this.length + size > this.bytes.length) this.grow(size)
  }

  /** Makes room for `size` more bytes. */
  protected grow(size: number): void {
    const larger = new Uint8Array(Math.max(this.length + size, this.bytes.length * 2))
    larger.set(this.bytes.subarray(0, this.length))
    this.bytes = larger
  }

  /**
   * Runs `write`, which writes the immutable object `_source`. `ChunkWriter` overrides this, to copy the bytes instead
   * if the message before had the same object.
   */
  repeatable(_source: object, write: () => void): void {
    write()
  }

  byte(value: number): void {
    this.reserve(1)
    this.bytes[this.length++] = value
  }

  /** Unsigned integer up to 2^53 - 1. */
  uint(value: number): void {
    this.reserve(8)
    let rest = value
    // Bit operators are fast, but work on 32 bits only. Larger numbers take the second loop.
    for (; rest >= 128 && rest < 2 ** 31; rest >>>= 7) this.bytes[this.length++] = (rest & 127) | 128
    while (rest >= 128) {
      this.bytes[this.length++] = (rest % 128) | 128
      rest = Math.floor(rest / 128)
    }
    this.bytes[this.length++] = rest
  }

  bool(value: boolean): void {
    this.byte(value ? 1 : 0)
  }

  /** Any number, as 8 bytes. */
  float(value: number): void {
    this.reserve(8)
    float.setFloat64(0, value)
    for (let i = 0; i < 8; i++) this.bytes[this.length++] = floatBytes[i]!
  }

  blob(value: Uint8Array): void {
    this.uint(value.length)
    this.reserve(value.length)
    this.bytes.set(value, this.length)
    this.length += value.length
  }

  text(value: string): void {
    if (value.length > maxShortText || !this.shortText(value)) this.blob(encoder.encode(value))
  }

  /** Writes a text that is all ASCII. Otherwise returns false, and writes nothing. */
  private shortText(value: string): boolean {
    const { length } = value
    this.reserve(length + 1)
    const { bytes, length: start } = this
    for (let i = 0; i < length; i++) {
      const code = value.charCodeAt(i)
      if (code > 127) return false
      bytes[start + 1 + i] = code
    }
    bytes[start] = length
    this.length += length + 1
    return true
  }

  done(): Uint8Array {
    return this.bytes.subarray(0, this.length)
  }
}

/**
 * From this length on, a `ChunkWriter` returns a byte array as a chunk of its own, because that costs less than copying
 * it.
 */
const SEPARATE_BYTES = 4096

/** The bytes that `repeatable` has written for an immutable object, cached for the next message. */
interface Written {
  readonly source: object
  readonly bytes: Uint8Array
}

/**
 * The buffer that all `ChunkWriter`s share. Each continues where the last one has stopped, because allocating a buffer
 * for each message would cost more than writing it.
 */
const shared: { bytes: Uint8Array; used: number; written: Written | undefined } = {
  bytes: new Uint8Array(0),
  used: 0,
  written: undefined
}
const sharedBytes = 64 * 1024

/**
 * A writer that returns its result in several chunks, so that it need not copy long byte arrays. These arrays must not
 * change until the chunks have been used. All such writers share one buffer, so call `chunks` on one before you create
 * the next.
 */
export class ChunkWriter extends Writer {
  /** The chunks that are complete. The current chunk begins at `from` in `bytes`. */
  private readonly earlier: Array<Uint8Array> = []
  private from: number
  private written = shared.written

  /** Leaves `headerBytes` free at the beginning. */
  constructor(sizeHint: number, headerBytes: number) {
    super(0, shared.bytes)
    this.from = this.length = shared.used
    this.reserve(sizeHint + headerBytes)
    this.length += headerBytes
  }

  /** Continues in a new buffer. Only the bytes of the current, incomplete chunk are copied. */
  protected override grow(size: number): void {
    const begun = this.bytes.subarray(this.from, this.length)
    this.bytes = new Uint8Array(Math.max(sharedBytes, 2 * (begun.length + size)))
    this.bytes.set(begun)
    this.from = 0
    this.length = begun.length
  }

  override blob(value: Uint8Array): void {
    if (value.length < SEPARATE_BYTES) return super.blob(value)
    this.uint(value.length)
    this.earlier.push(this.bytes.subarray(this.from, this.length), value)
    this.from = this.length
  }

  override repeatable(source: object, write: () => void): void {
    const { written } = this
    if (written?.source === source) {
      this.reserve(written.bytes.length)
      this.bytes.set(written.bytes, this.length)
      this.length += written.bytes.length
      return
    }
    const chunks = this.earlier.length
    const start = this.length - this.from
    write()
    if (this.earlier.length > chunks) return
    this.written = { source, bytes: this.bytes.subarray(this.from + start, this.length) }
  }

  /**
   * Finishes the writer, and returns its chunks. Joined, they are the bytes that `done` of a plain `Writer` would
   * return.
   */
  chunks(): ReadonlyArray<Uint8Array> {
    shared.bytes = this.bytes
    shared.used = this.length
    shared.written = this.written
    const last = this.bytes.subarray(this.from, this.length)
    return this.earlier.length === 0 ? [last] : [...this.earlier, last]
  }
}

export class Reader {
  private readonly bytes: Uint8Array
  private offset = 0

  constructor(bytes: Uint8Array) {
    this.bytes = bytes
  }

  get atEnd(): boolean {
    return this.offset === this.bytes.length
  }

  private take(size: number, what: string): number {
    const at = this.offset
    if (size > this.bytes.length - at) throw new MalformedBytes(what, at)
    this.offset += size
    return at
  }

  byte(): number {
    return this.bytes[this.take(1, "a byte")] as number
  }

  uint(): number {
    let value = 0
    for (let factor = 1, count = 0; ; factor *= 128, count++) {
      const byte = this.byte()
      value += (byte & 127) * factor
      if (byte < 128) {
        if (!Number.isSafeInteger(value)) throw new MalformedBytes("an integer", this.offset)
        return value
      }
      if (count === 7) throw new MalformedBytes("an integer", this.offset)
    }
  }

  bool(): boolean {
    const value = this.byte()
    if (value > 1) throw new MalformedBytes("a boolean", this.offset - 1)
    return value === 1
  }

  float(): number {
    const at = this.take(8, "a number")
    for (let i = 0; i < 8; i++) floatBytes[i] = this.bytes[at + i]!
    return float.getFloat64(0)
  }

  /**
   * Returns a view of the input's memory. It is never a `Buffer`, because callers copy with `slice`, and the `slice` of
   * a `Buffer` does not copy.
   */
  blob(): Uint8Array {
    const size = this.uint()
    const at = this.take(size, `${size} bytes`)
    return new Uint8Array(this.bytes.buffer, this.bytes.byteOffset + at, size)
  }

  text(): string {
    const at = this.offset
    const short = this.shortText()
    if (short !== undefined) return short
    try {
      return decoder.decode(this.blob())
    } catch (cause) {
      if (MalformedBytes.is(cause)) throw cause
      throw new MalformedBytes("text", at)
    }
  }

  /** Reads a short ASCII text. Otherwise returns `undefined`, and reads nothing. */
  private shortText(): string | undefined {
    const { bytes, offset } = this
    const size = bytes[offset]
    if (size === undefined || size > maxShortText || size >= bytes.length - offset) return undefined
    let text = ""
    for (let at = offset + 1; at <= offset + size; at++) {
      const code = bytes[at]!
      if (code > 127) return undefined
      text += String.fromCharCode(code)
    }
    this.offset += size + 1
    return text
  }

  /** Throws if there are bytes left. */
  end(): void {
    if (!this.atEnd) throw new MalformedBytes("the end", this.offset)
  }
}
