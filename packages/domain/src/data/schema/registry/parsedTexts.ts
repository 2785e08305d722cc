/**
 * An LRU cache of parsed metadata cells: schemas, histories and the definitions of indexes.
 *
 * Opening a collection reads these cells in several transactions, and most tenants have the same ones. Results about a
 * shape are memoized by object identity (`ShapeOrder.ts`), so equal texts must give the same object. These results are
 * freed when the text is evicted from this cache.
 */
import type { Shape } from "../../../core/values/Shape.ts"
import type { Value } from "../../../core/values/Value.ts"
import { decodeString } from "../../../core/values/ValueCodec.ts"

const cellTexts = new WeakMap<Value, string>()

/** Returns the text of a cell, memoized. The text can be long, with up to one shape for each release. */
export const textOf = (value: Value, codec?: number): string => {
  if (!cellTexts.has(value)) cellTexts.set(value, decodeString(value.bytes, codec))
  return cellTexts.get(value)!
}

/** The maximum total length of the cached texts. Beyond it, the least recently used text is evicted. */
export const maxCachedChars = 4 * 2 ** 20

/** The least recently used text comes first. */
const parsedByText = new Map<string, { readonly parse: unknown; readonly parsed: unknown }>()
let cachedChars = 0

/** Returns `parse(text)`, which must not be changed. */
export const parseOnce = <A>(text: string, parse: (text: string) => A): A => {
  const known = parsedByText.get(text)
  // The same text may be a schema in one store and a history in another, so the parser must match, too.
  const entry = known?.parse === parse ? known : { parse, parsed: parse(text) }
  if (!parsedByText.delete(text)) cachedChars += text.length
  parsedByText.set(text, entry)
  while (cachedChars > maxCachedChars) {
    const oldest = parsedByText.keys().next().value!
    parsedByText.delete(oldest)
    cachedChars -= oldest.length
  }
  return entry.parsed as A
}

/** Returns one object for equal shapes of different cells, so that they are examined once. */
export const sharedShape = (shape: Shape): Shape => parseOnce(JSON.stringify(shape), JSON.parse) as Shape
