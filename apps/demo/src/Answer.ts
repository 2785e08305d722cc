/** The result of a search, and its text for the terminal. Pure. */
import { fold } from "./Words.ts"

/** One line of one file. */
export interface Place {
  readonly path: string
  readonly line: number
  readonly text: string
}

export interface Answer {
  readonly word: string
  /** Number of files that contain the word. */
  readonly files: number
  /** Number of lines that contain the word. `places` has the first ones. */
  readonly lines: number
  readonly places: ReadonlyArray<Place>
}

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

export const render = (answer: Answer): string => {
  const { files, lines, places, word } = answer
  if (lines === 0) return `"${word}" is not in the index`
  const rest = lines - places.length
  return [
    `"${word}": ${plural(lines, "line")} in ${plural(files, "file")}`,
    ...places.map(({ line, path, text }) => `  ${path}:${line}: ${excerpt(text, word)}`),
    ...(rest > 0 ? [`  … and ${plural(rest, "line")} more (--limit shows more)`] : [])
  ].join("\n")
}
