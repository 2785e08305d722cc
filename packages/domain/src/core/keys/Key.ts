/**
 * The keys of a store. A key is an encoded tuple, such as `("users", 42)`, kept as a latin1 string with one character
 * per byte. Comparing two strings compares the tuples.
 *
 * Laws (docs/internals/KEYS.md, tested with vectors and properties):
 * - Byte order is tuple order.
 * - A collection owns every key that begins with its prefix, because no encoded part is a prefix of another one.
 * - Decoding returns what was encoded. `-0` becomes `0`. `NaN` and lone surrogates are refused.
 */
import { typeId } from "../typeId.ts"

/** An encoded tuple. It is a plain string (docs/internals/KEYS.md). */
export type Key = string

/** Longest encoded key in bytes, including the prefix of its collection. */
export const maxKeyBytes = 4096

/** Deepest nesting of tuples. */
export const maxTupleDepth = 16

/** Largest magnitude of a bigint part in bytes (1008 bits). */
export const maxBigintBytes = 126

/** A versionstamp, the position of an appended key: the version of its commit and an index within that commit. */
export class Stamp {
  /** Whether a value is of this class. Unlike `instanceof`, it also recognizes instances from a second copy of Weft. */
  static readonly is = typeId(this, "Stamp")
  /** A packed version (`core/commits/Version.ts`). */
  readonly version: number
  /** 0 to 65,535. Several keys may share it. */
  readonly index: number
  /**
   * Set only in the position of a topic's message. The tag consists of the message's time and some random bits. It
   * distinguishes messages that have the same stamp in different stores. When a stamp is encoded in a key, the tag is
   * left out.
   */
  declare readonly tag?: number

  constructor(version: number, index: number, tag?: number) {
    this.version = version
    this.index = index
    if (tag !== undefined) this.tag = tag
  }
}

/** What a key can contain. An array is a nested tuple. */
export type Part = string | number | bigint | boolean | null | Uint8Array | Stamp | ReadonlyArray<Part>

/**
 * Thrown for a value that can't be a key, and for bytes that don't encode one. Collections convert it to `StoreError`
 * (`InvalidInput`, `LimitExceeded` or `Corrupt`).
 */
export class KeyError extends Error {
  static readonly is = typeId(this, "KeyError")
  readonly reason: "BadPart" | "TooLong" | "BadBytes"
  /** For `TooLong`: the limit that was exceeded, and the actual value. */
  readonly limit: { readonly name: string; readonly max: number; readonly actual: number } | undefined

  constructor(
    reason: "BadPart" | "TooLong" | "BadBytes",
    message: string,
    limit?: { readonly name: string; readonly max: number; readonly actual: number }
  ) {
    super(message)
    this.name = "KeyError"
    this.reason = reason
    this.limit = limit
  }
}

/**
 * The first key after all keys that begin with `prefix`. No key begins with 0xff, so `prefixEnd("")` is after all keys.
 */
export const prefixEnd = (prefix: Key): Key => {
  let last = prefix.length - 1
  while (last >= 0 && prefix.charCodeAt(last) === 0xff) last--
  return last < 0 ? "\xff" : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1)
}

/** The lowest key above `key`. */
export const successor = (key: Key): Key => key + "\0"

/** The half-open range of keys [start, end). */
export interface KeySpan {
  readonly start: Key
  /** The exclusive upper bound. */
  readonly end: Key
}

/** All keys that begin with `prefix`. */
export const keysWithin = (prefix: Key): KeySpan => ({ start: prefix, end: prefixEnd(prefix) })

/** A single key. */
export const onlyKey = (key: Key): KeySpan => ({ start: key, end: successor(key) })

/** Converts a key to bytes. */
export const toBytes = (key: Key): Uint8Array => {
  const bytes = new Uint8Array(key.length)
  for (let i = 0; i < key.length; i++) bytes[i] = key.charCodeAt(i)
  return bytes
}

/** Converts bytes to a key. */
export const fromBytes = (bytes: Uint8Array): Key => {
  let key = ""
  for (let i = 0; i < bytes.length; i += 1024) {
    key += String.fromCharCode.apply(null, bytes.subarray(i, i + 1024) as unknown as Array<number>) // array-like suffices
  }
  return key
}
