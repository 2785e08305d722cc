/**
 * Finds the strings that differ between two encodings of one value, as ciphertexts do. No digest can compare these. One
 * of their plaintext would let anyone who reads the store guess a short secret, such as a PIN. So the record of a value
 * keeps these strings as they were stored, and a process with the Schema decodes them.
 */
import { isObjectKeyword } from "effect/Predicate"
import type { Json } from "effect/Schema"

export type VaryingPart = readonly [path: ReadonlyArray<string>, text: string]

export const varyingParts = (json: unknown, again: unknown): ReadonlyArray<VaryingPart> => {
  if (typeof json === "string") return typeof again === "string" && again !== json ? [[[], json]] : []
  if (!isObjectKeyword(json) || !isObjectKeyword(again)) return []
  return Object.entries(json).flatMap(([name, part]) =>
    varyingParts(part, Reflect.get(again, name)).map(([path, text]): VaryingPart => [[name, ...path], text])
  )
}

/** Returns a copy of some JSON that has these parts in the place of its own strings. */
export const withParts = (json: Json, parts: ReadonlyArray<VaryingPart>): Json => {
  const copy = { json: structuredClone(json) }
  for (const [path, text] of parts) {
    const steps = ["json", ...path]
    const owner = steps
      .slice(0, -1)
      .reduce((part, name) => Object(Object.hasOwn(part, name) && part[name]), Object(copy))
    if (typeof owner[steps.at(-1)!] === "string") owner[steps.at(-1)!] = text
  }
  return copy.json
}
