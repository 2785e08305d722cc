/** The result of a search, and its text for the terminal. Pure. */
import * as Schema from "effect/Schema"
import { fold } from "./Words.ts"

/** One line of one file. */
const Place = Schema.Struct({ path: Schema.String, line: Schema.Int, text: Schema.String })
export type Place = typeof Place.Type

export const SearchResult = Schema.Struct({
  word: Schema.String,
  /** Number of files that contain the word. */
  files: Schema.Int,
  /** Number of lines that contain the word. `places` has the first ones. */
  lines: Schema.Int,
  places: Schema.Array(Place)
})
export type SearchResult = typeof SearchResult.Type

/** Longest part of a line that is shown, in characters. */
export const MAX_SHOWN_LENGTH = 110

/** Shortens a long line to the part around the word, with dots where it is cut. */
export const excerpt = (text: string, word: string): string => {
  const trimmed = text.trim().replaceAll(/\s+/g, " ")
  if (trimmed.length <= MAX_SHOWN_LENGTH) return trimmed
  const at = Math.max(0, fold(trimmed).indexOf(word))
  const start = Math.max(0, Math.min(at - (MAX_SHOWN_LENGTH >> 1), trimmed.length - MAX_SHOWN_LENGTH))
  const end = Math.min(trimmed.length, start + MAX_SHOWN_LENGTH)
  return `${start > 0 ? "…" : ""}${trimmed.slice(start, end)}${end < trimmed.length ? "…" : ""}`
}

const plural = (count: number, noun: string): string =>
  `${count.toLocaleString("en-US")} ${noun}${count === 1 ? "" : "s"}`

export const render = (result: SearchResult): string => {
  const { files, lines, places, word } = result
  if (lines === 0) return `"${word}" is not in the index`
  const rest = lines - places.length
  return [
    `"${word}": ${plural(lines, "line")} in ${plural(files, "file")}`,
    ...places.map(({ line, path, text }) => `  ${path}:${line}: ${excerpt(text, word)}`),
    ...(rest > 0 ? [`  … and ${plural(rest, "line")} more (--limit shows more)`] : [])
  ].join("\n")
}
