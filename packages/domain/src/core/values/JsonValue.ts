/**
 * Stores Weft's own objects, such as the cleanup actions of a session, as JSON values. In this process such an object
 * is never decoded again, and its bytes are made only when needed.
 */
import { type LateEncoder, maxLateBytes, Value } from "./Value.ts"
import {
  codecBytes,
  decodeString,
  encodeString,
  headerBytes,
  isAscii,
  writeText,
  writeTextHeader
} from "./ValueCodec.ts"

/**
 * Caches the last object's text and value. Taking a lock needs the same object three times in a row, and each
 * `stringify` takes 10,000 instructions.
 */
let last: { readonly json: unknown; readonly text: string; readonly value: Value } | undefined

const textOf = (json: unknown): string => (last !== undefined && last.json === json ? last.text : JSON.stringify(json))

const jsonCodec: LateEncoder = {
  bytesOf: (json) => encodeString(textOf(json), 0, codecBytes.json),
  writeTo: (json, schema, target, at) => {
    const text = textOf(json)
    writeTextHeader(target, at, schema, codecBytes.json)
    writeText(target, at + headerBytes, text, text.length)
  }
}

/** Makes the value of an object, which must not change afterwards. */
export const jsonValue = (json: object): Value => {
  if (last?.json === json) return last.value
  const text = JSON.stringify(json)
  const size = headerBytes + text.length
  // In ASCII a character is one byte, so the size is known without encoding.
  const value =
    isAscii(text) && size <= maxLateBytes
      ? new Value(undefined, jsonCodec, json, 0, size)
      : new Value(encodeString(text, 0, codecBytes.json), jsonCodec, json)
  last = { json, text, value }
  return value
}

/** Returns the object of a value. Throws `RangeError` or `SyntaxError` for other bytes. */
export const jsonOf = (value: Value): unknown =>
  value.codec === jsonCodec ? value.decoded : JSON.parse(decodeString(value.bytes, codecBytes.json))
