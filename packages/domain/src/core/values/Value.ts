/**
 * A stored value: its bytes, and for most Schemas a cached decoded form.
 *
 * The first byte names the codec, the next two the schema number (`ValueCodec.ts`). A value is encoded and validated
 * once, when it is set. Readers get the cached form only if it is a primitive or deeply frozen, and otherwise a copy.
 * So nobody can modify stored data through it.
 *
 * The bytes of numbers, ASCII strings and most structs are made only when needed. The store in memory never needs
 * them, and a log can copy a string directly (`ascii`). This saves a byte array, which takes 232 bytes of heap for the
 * 11 bytes of a number. Above 64 bytes, making one takes about 300 ns.
 */
import { encodeNumber, encodeString, headerBytes, maxSchemaNumber, writeNumber } from "./ValueCodec.ts"

/** A codec whose values can be encoded lazily. */
export interface LazyEncoder {
  readonly bytesOf: (decoded: unknown, schema: number) => Uint8Array
  /** Writes the same bytes into `target`, without allocating. */
  readonly writeTo?: (decoded: unknown, schema: number, target: Uint8Array, at: number) => void
}

/** The maximum size, in bytes, of an object that is encoded lazily. */
export const maxLazyBytes = 0x7fff

/** In `header`: the value has an expiry time or other metadata (`ValueMetadata.ts`). */
const headerWithMetadata = -1

/** One stored value. Immutable, except for its cached decoded form. */
export class Value {
  declare private encoded: Uint8Array | undefined
  /**
   * Packs several things into one number, because each further field would make every value larger:
   * - If the value was made without bytes: the schema number, plus 65,536 times the size if the value is an object.
   * - If it was made from bytes: `headerWithMetadata` once `cache` has been told that they have metadata.
   */
  declare private header: number
  /** The codec that made `decoded`, or `undefined` if nothing is cached. Compare it by identity. */
  declare codec: object | undefined
  /** The cached decoded form. Only valid for `codec`. */
  declare decoded: unknown

  constructor(bytes: Uint8Array, codec?: object, decoded?: unknown)
  /** For a number or an ASCII text. Its bytes are made when needed. */
  constructor(bytes: undefined, codec: object, decoded: number | string, schema: number)
  /** For an object of `size` bytes, at most `maxLazyBytes`. */
  constructor(bytes: undefined, codec: LazyEncoder, decoded: object, schema: number, size: number)
  constructor(bytes: Uint8Array | undefined, codec?: object, decoded?: unknown, schema = 0, size = 0) {
    this.encoded = bytes
    this.codec = codec
    this.decoded = decoded
    this.header = size * 0x10000 + schema
  }

  /** Keeps what a codec has decoded from the bytes. */
  cache(codec: object, decoded: unknown, hasMetadata: boolean): void {
    this.codec = codec
    this.decoded = decoded
    if (hasMetadata) this.header = headerWithMetadata
  }

  /**
   * `false` if the value is known to have no metadata. A read then need not touch the bytes, which saves a miss in the
   * CPU's cache.
   */
  get mayHaveMetadata(): boolean {
    return this.codec === undefined || this.header === headerWithMetadata
  }

  /** The codec byte, the schema number (2 bytes, big endian) and the codec's own bytes. */
  get bytes(): Uint8Array {
    return this.encoded ?? this.encode()
  }

  /** The number of bytes. Does not make them. */
  get size(): number {
    if (this.encoded !== undefined) return this.encoded.length
    const { decoded } = this
    if (typeof decoded === "number") return numberBytes
    return typeof decoded === "string" ? headerBytes + decoded.length : this.header >>> 16
  }

  /**
   * What a cache counts for the value: its bytes, and as many again for its decoded form. A cache gets a value before
   * anybody decodes it, so this is an estimate that never changes. A decoded text takes about as much as its bytes, and
   * a record of many short fields about twice as much.
   */
  get memoryBytes(): number {
    return 2 * this.size
  }

  /**
   * The text, if its bytes are not made yet. They are the header (`writeTextHeader`) and one byte per character, so a
   * log can write them itself. `undefined`: use `bytes`.
   */
  get ascii(): { readonly text: string; readonly schema: number } | undefined {
    if (this.encoded !== undefined || typeof this.decoded !== "string") return undefined
    return { text: this.decoded, schema: this.header }
  }

  /**
   * Copies the bytes into `target`. A number or a struct that has no bytes yet is encoded directly into `target`, and the
   * bytes are not kept. Encoding it again later costs less than allocating an array.
   */
  copyTo(target: Uint8Array, at: number): void {
    if (this.encoded === undefined && typeof this.decoded === "number" && this.codec !== counterTag)
      return writeNumber(target, at, this.decoded, this.header)
    const lazyEncoder =
      this.encoded === undefined && typeof this.decoded === "object" ? (this.codec as LazyEncoder) : undefined
    if (lazyEncoder?.writeTo === undefined) target.set(this.bytes, at)
    else lazyEncoder.writeTo(this.decoded, this.header & maxSchemaNumber, target, at)
  }

  private encode(): Uint8Array {
    const { codec, decoded, header } = this
    if (typeof decoded === "string") return (this.encoded = encodeString(decoded, header))
    if (typeof decoded !== "number")
      return (this.encoded = (codec as LazyEncoder).bytesOf(decoded, header & maxSchemaNumber))
    return (this.encoded = codec === counterTag ? counterBytes(decoded) : encodeNumber(decoded, header))
  }
}

/** Codec byte of counters. `Add` only works on these cells. */
export const counterCodec = 0x01

/** Bytes of every number and counter: the header and a float64. */
const numberBytes = 11

/**
 * Makes the value of a counter: codec byte 1, schema number 0, and a float64, big endian. Only safe integers are
 * stored, so additions are exact in any order.
 */
export const fromCounter = (n: number): Value => new Value(undefined, counterTag, n, 0)

const counterBytes = (n: number): Uint8Array => {
  // One shared view, because making one costs more than the rest.
  scratchView.setFloat64(0, n)
  const bytes = new Uint8Array(numberBytes)
  bytes[0] = counterCodec
  for (let i = 0; i < 8; i++) bytes[i + 3] = scratch[i]!
  return bytes
}

const scratch = new Uint8Array(8)
const scratchView = new DataView(scratch.buffer)

/** The codec identity of cached counters. */
export const counterTag: object = Object.freeze({ codec: "counter" })

/** The number of a counter cell, or `undefined` if it is not a counter. */
export const toCounter = (value: Value): number | undefined => {
  if (value.codec === counterTag) return value.decoded as number
  const { bytes } = value
  if (bytes.length !== numberBytes || bytes[0] !== counterCodec) return undefined
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength).getFloat64(3)
}

/** A loop is several times as fast as `every`. */
export const areSameBytes = (a: Uint8Array, b: Uint8Array): boolean => {
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

export const hasSameBytes = (a: Value, b: Value): boolean =>
  a === b || (a.size === b.size && areSameBytes(a.bytes, b.bytes))
