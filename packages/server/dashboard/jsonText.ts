/** Finds the parts of a JSON text, so that the editor can point at them or hide them without parsing their numbers. */
import * as Result from "effect/Result"

/** A value in a JSON text. */
export interface Part {
  readonly path: ReadonlyArray<string>
  readonly start: number
  readonly end: number
}

export const isJson = (text: string): boolean => Result.isSuccess(Result.try(() => JSON.parse(text)))

const token = /"(?:[^"\\]|\\.)*"|[[\]{}]|[^\s"[\]{}:,]+/g

/** Returns all values of a text, each after those that it contains. Returns none if it is not JSON. */
export const partsOf = (text: string): ReadonlyArray<Part> => {
  const parts: Array<Part> = []
  const open: Array<{ readonly path: Part["path"]; readonly start: number; step: string | undefined }> = []
  const add = (part: Part) => {
    parts.push(part)
    const parent = open.at(-1)
    if (parent !== undefined) parent.step = text[parent.start] === "[" ? String(Number(parent.step) + 1) : undefined
  }
  for (const { 0: found, index: start } of isJson(text) ? text.matchAll(token) : []) {
    const [parent, end] = [open.at(-1), start + found.length]
    if (found === "]" || found === "}") add({ ...open.pop()!, end })
    else if (parent !== undefined && parent.step === undefined) parent.step = JSON.parse(found)
    else {
      const path = parent === undefined ? [] : [...parent.path, parent.step!]
      if (found === "[" || found === "{") open.push({ path, start, step: found === "[" ? "0" : undefined })
      else add({ path, start, end })
    }
  }
  return parts
}
