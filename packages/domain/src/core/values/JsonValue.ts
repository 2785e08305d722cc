/**
 * Stores Weft's own records, such as the cleanup actions of a session, as JSON values. In this process a record is
 * never decoded again, and its bytes are made only when needed.
 */
import { type LazyEncoder, maxLazyBytes, Value } from "./Value.ts"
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
let last: { readonly record: unknown; readonly text: string; readonly value: Value } | undefined

const textOf = (record: unknown): string =>
  last !== undefined && last.record === record ? last.text : JSON.stringify(record)

const jsonCodec: LazyEncoder = {
  bytesOf: (record) => encodeString(textOf(record), 0, codecBytes.json),
  writeTo: (record, schema, target, at) => {
    const text = textOf(record)
    writeTextHeader(target, at, schema, codecBytes.json)
    writeText(target, at + headerBytes, text, text.length)
  }
}

/** Makes the value of a record, which must not change afterwards. */
export const jsonValue = (record: object): Value => {
  if (last?.record === record) return last.value
  const text = JSON.stringify(record)
  const size = headerBytes + text.length
  // In ASCII a character is one byte, so the size is known without encoding.
  const value =
    isAscii(text) && size <= maxLazyBytes
      ? new Value(undefined, jsonCodec, record, 0, size)
      : new Value(encodeString(text, 0, codecBytes.json), jsonCodec, record)
  last = { record, text, value }
  return value
}

/** Returns the record of a value. Throws `RangeError` or `SyntaxError` for other bytes. */
export const jsonOf = (value: Value): unknown =>
  value.codec === jsonCodec ? value.decoded : JSON.parse(decodeString(value.bytes, codecBytes.json))
