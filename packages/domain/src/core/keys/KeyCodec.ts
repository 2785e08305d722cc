/**
 * Encodes tuples as keys whose byte order is the order of the tuples. The format never changes
 * (docs/internals/KEYS.md, `test/core/keys.vectors.json`).
 *
 * Each part is a type byte and a body. Strings and bytes end with 00. Inside them, 00 is written as 01 01 and 01 as 01
 * 02. Nested tuples also end with 00. All other parts have a known length.
 *
 * So no part is a prefix of another one. Every type byte is above 00, so a tuple sorts before the longer tuples that
 * begin with it.
 */
import { maxBigintBytes, type Key, maxKeyBytes, KeyError, type Part, Stamp, maxTupleDepth } from "./Key.ts"

/** Type bytes, in the order in which parts of different types sort. The gaps are for future types. */
export const typeBytes = {
  end: 0x00,
  null: 0x02,
  false: 0x08,
  true: 0x09,
  number: 0x10,
  bigint: 0x18,
  string: 0x20,
  bytes: 0x28,
  stamp: 0x30,
  tuple: 0x38
} as const

const NULL = "\x02"
const FALSE = "\x08"
const TRUE = "\x09"
const NUMBER = "\x10"
const BIGINT = "\x18"
const STRING = "\x20"
const BYTES = "\x28"
const STAMP = "\x30"
const TUPLE = "\x38"

/** Bytes of an encoded stamp, including its type byte. */
export const stampLength = 11

const chr = String.fromCharCode
const numberTag = NUMBER.charCodeAt(0)
const stampTag = STAMP.charCodeAt(0)
const numberView = new DataView(new ArrayBuffer(8))

/** Encodes one part. Throws `KeyError` for a value that can't be one. */
export const encodePart = (part: Part, depth = 0): Key => {
  switch (typeof part) {
    case "string":
      return encodeString(part)
    case "number":
      return encodeNumber(part)
    case "boolean":
      return part ? TRUE : FALSE
    case "bigint":
      return encodeBigint(part)
    default:
      return encodeObject(part, depth)
  }
}

/** Encodes a tuple. Throws `KeyError` for an invalid part, or if the key exceeds `maxKeyBytes` bytes. */
export const encode = (parts: ReadonlyArray<Part>): Key => {
  let key = ""
  for (let i = 0; i < parts.length; i++) key += encodePart(parts[i]!)
  return checkLength(key)
}

/** Returns `key`. Throws `KeyError` if it exceeds `maxKeyBytes` bytes. */
export const checkLength = (key: Key): Key => {
  if (key.length <= maxKeyBytes) return key
  const message = `the key has ${key.length} bytes, but keyBytes is at most ${maxKeyBytes}, and less on some stores`
  throw new KeyError("TooLong", message, { name: "keyBytes", max: maxKeyBytes, actual: key.length })
}

/** Returns the common prefix of all strings that begin with `text`: an encoded string without its end byte. */
export const encodeStringPrefix = (text: string): Key => encodeString(text).slice(0, -1)

/** Returns the common prefix of all nested tuples that begin with `parts`: an encoded tuple without its end byte. */
export const encodeTuplePrefix = (parts: ReadonlyArray<Part>): Key => {
  let key = TUPLE
  for (const part of parts) key += encodePart(part, 1)
  return key
}

const encodeString = (s: string): Key => {
  for (let i = 0; i < s.length; i++) {
    const c = s.charCodeAt(i)
    if (c <= 1 || c > 0x7f) return encodeUtf8(s, i)
  }
  return STRING + s + "\0"
}

/** Encodes UTF-8 as latin1 characters and escapes 00 and 01. The order is that of code points, not of UTF-16 units. */
const encodeUtf8 = (s: string, from: number): Key => {
  let out = STRING + s.slice(0, from)
  for (let i = from; i < s.length; i++) {
    const c = s.charCodeAt(i)
    if (c <= 1) out += c === 0 ? "\x01\x01" : "\x01\x02"
    else if (c < 0x80) out += s[i]!
    else if (c < 0x800) out += chr(0xc0 | (c >> 6), 0x80 | (c & 63))
    else if (c < 0xd800 || c > 0xdfff) out += chr(0xe0 | (c >> 12), 0x80 | ((c >> 6) & 63), 0x80 | (c & 63))
    else {
      const point = s.codePointAt(i)!
      if (point < 0x10000) {
        throw new KeyError(
          "BadPart",
          `the string ${JSON.stringify(s)} has a lone surrogate at ${i}, so it is not valid Unicode`
        )
      }
      out += chr(0xf0 | (point >> 18), 0x80 | ((point >> 12) & 63), 0x80 | ((point >> 6) & 63), 0x80 | (point & 63))
      i++
    }
  }
  return out + "\0"
}

/** A float64 with its sign bit flipped. If the number is negative, all bits are flipped. */
const encodeNumber = (n: number): Key => {
  if (n !== n) throw new KeyError("BadPart", "NaN cannot be part of a key, because it is not equal to itself")
  numberView.setFloat64(0, n === 0 ? 0 : n)
  let high = numberView.getUint32(0)
  let low = numberView.getUint32(4)
  if (high >>> 31 === 1) {
    high = ~high
    low = ~low
  } else high ^= 0x80000000
  return tagged64(numberTag, high, low)
}

/** Returns a type byte and two words of 32 bits, big endian. */
const tagged64 = (tag: number, high: number, low: number): Key =>
  // A single call of `chr` makes the whole string. Joining parts would make several.
  // oxfmt-ignore
  chr(
    tag,
    high >>> 24, (high >>> 16) & 255, (high >>> 8) & 255, high & 255,
    low >>> 24, (low >>> 16) & 255, (low >>> 8) & 255, low & 255
  )

/** The byte 0x80 + length (0x80 - length if negative), then the magnitude (inverted if negative), big endian. */
const encodeBigint = (n: bigint): Key => {
  if (n === 0n) return BIGINT + "\x80"
  const negative = n < 0n
  let hex = (negative ? -n : n).toString(16)
  if (hex.length % 2 === 1) hex = "0" + hex
  const length = hex.length / 2
  if (length > maxBigintBytes) {
    throw new KeyError("TooLong", `a bigint part has ${length} bytes, and the limit is ${maxBigintBytes}`, {
      name: "bigintBytes",
      max: maxBigintBytes,
      actual: length
    })
  }
  let out = BIGINT + chr(negative ? 0x80 - length : 0x80 + length)
  for (let i = 0; i < hex.length; i += 2) {
    const byte = Number.parseInt(hex.slice(i, i + 2), 16)
    out += chr(negative ? 255 - byte : byte)
  }
  return out
}

const encodeObject = (part: object | null | undefined, depth: number): Key => {
  if (part === null) return NULL
  if (Array.isArray(part)) {
    if (depth >= maxTupleDepth) {
      throw new KeyError("TooLong", `tuples are nested deeper than ${maxTupleDepth}`, {
        name: "tupleDepth",
        max: maxTupleDepth,
        actual: depth + 1
      })
    }
    let out = TUPLE
    for (let i = 0; i < part.length; i++) out += encodePart(part[i] as Part, depth + 1)
    return out + "\0"
  }
  if (part instanceof Uint8Array) {
    let out = BYTES
    for (let i = 0; i < part.length; i++) out += part[i]! <= 1 ? chr(1, part[i]! + 1) : chr(part[i]!)
    return out + "\0"
  }
  if (Stamp.is(part)) return stampBytes(part.version, part.index)
  const what =
    part === undefined ? "undefined" : `a value of type ${typeof part} (${Object.prototype.toString.call(part)})`
  throw new KeyError(
    "BadPart",
    `${what} cannot be part of a key. Use strings, numbers, bigints, booleans, null or bytes`
  )
}

/** Encodes a stamp, including its type byte. Throws `KeyError` if the version or the index is out of range. */
export const stampBytes = (version: number, index: number): Key => {
  if (!(Number.isSafeInteger(version) && version >= 0)) {
    throw new KeyError("BadPart", `${version} is not a valid version. A stamp needs a safe integer of at least 0`)
  }
  return tagged64(stampTag, Math.floor(version / 0x100000000), version % 0x100000000) + indexBytes(index)
}

/** Stands for the stamp of an append that is not committed yet. Sorts after all stored stamps, then by index. */
export const placeholderStamp = (index: number): Key => STAMP + "\xff\xff\xff\xff\xff\xff\xff\xff" + indexBytes(index)

const indexBytes = (index: number): string => {
  if (Number.isInteger(index) && index >= 0 && index <= 0xffff) return chr(index >> 8, index & 255)
  throw new KeyError("BadPart", `the index of a stamp must be an integer from 0 to 65535, not ${index}`)
}
