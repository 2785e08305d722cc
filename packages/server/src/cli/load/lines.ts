/** Cuts text into blocks of whole lines. So no parser spends time or memory on a line that is too long. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { Unreadable } from "./Problem.ts"

export const lineEnd = /\r\n|\n|\r/

export const countLineEnds = (text: string): number => {
  let count = 0
  for (let at = text.indexOf("\n"); at !== -1; at = text.indexOf("\n", at + 1)) count++
  for (let at = text.indexOf("\r"); at !== -1; at = text.indexOf("\r", at + 1)) if (text[at + 1] !== "\n") count++
  return count
}

/** A value is longer as text: by a third in Base64, and by its quotes and names. */
export const maxRowLength = ({ keyBytes, valueBytes }: Limits): number => Math.ceil(1.5 * valueBytes) + 16 * keyBytes

export const tooLong = (line: number, limits: Limits, hint = ""): Unreadable => {
  const cause = `The row has more than ${maxRowLength(limits)} characters, but the limit valueBytes is ${limits.valueBytes}${hint}`
  return new Unreadable({ problem: { line, cause } })
}

export interface Block {
  readonly text: string
  /** The number of its first line. */
  readonly line: number
}

/** Each block but the last ends with a line end. */
export const blocksOf = <E>(text: Stream.Stream<string, E>, limits: Limits): Stream.Stream<Block, E | Unreadable> =>
  Stream.suspend(() => {
    let rest = ""
    let line = 1
    const cut = (part: string): Effect.Effect<Block, Unreadable> => {
      // A carriage return at the very end may be the first half of a line end.
      const end = Math.max(part.lastIndexOf("\n"), part.slice(0, -1).lastIndexOf("\r")) + 1
      const block = { text: end === 0 ? "" : rest + part.slice(0, end), line }
      rest = end === 0 ? rest + part : part.slice(end)
      line += countLineEnds(block.text)
      return rest.length > maxRowLength(limits) ? Effect.fail(tooLong(line, limits)) : Effect.succeed(block)
    }
    return Stream.concat(
      Stream.mapEffect(text, (part) => cut(part)),
      Stream.sync(() => ({ text: rest, line }))
    ).pipe(Stream.filter((block) => block.text !== ""))
  })
