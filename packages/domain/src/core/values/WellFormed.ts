/**
 * Finds strings with a lone surrogate, which UTF-8 can't represent. An encoder would replace it by U+FFFD and so change
 * the text. Such values are refused.
 */
import * as Redacted from "effect/Redacted"

/**
 * Whether the bytes contain those of U+FFFD. They may also occur by chance. Cost: a native search for the first of the
 * three bytes.
 */
export const hasReplacementCharacter = (bytes: Uint8Array): boolean => {
  for (let at = bytes.indexOf(0xef); at !== -1; at = bytes.indexOf(0xef, at + 1)) {
    if (bytes[at + 1] === 0xbf && bytes[at + 2] === 0xbd) return true
  }
  return false
}

/** Returns the path of a string with a lone surrogate, or `undefined`. Searches objects, arrays, Maps and Sets. */
export const findLoneSurrogate = (value: unknown): string | undefined => find(value, "", new Set())

const find = (value: unknown, path: string, seen: Set<object>): string | undefined => {
  if (typeof value === "string") return value.isWellFormed() ? undefined : path
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value) || seen.has(value)) return undefined
  seen.add(value)
  if (Redacted.isRedacted(value)) return find(Redacted.value(value), "", seen) === undefined ? undefined : path
  const inner = value instanceof Map || value instanceof Set ? [...value] : value
  for (const [name, part] of Object.entries(inner)) {
    if (!name.isWellFormed()) return `${path}[a property's name]`
    const found = find(part, `${path}[${JSON.stringify(name)}]`, seen)
    if (found !== undefined) return found
  }
  return undefined
}
