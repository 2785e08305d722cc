/**
 * Splits text into words. Pure.
 *
 * A word is a sequence of letters, digits and underscores of any script, with at least one letter. It is folded to
 * lower case, so a search finds `Schedule` and `schedule` alike. The result does not depend on the machine or its
 * locale.
 */

/** Longest word that is indexed, in characters. Longer ones are usually embedded data. */
export const MAX_WORD_LENGTH = 64

const run = /[\p{L}\p{M}\p{N}_]+/gu
const letter = /\p{L}/u

/** Folds a word independently of the locale, and normalizes it: `é` is the same however it was typed. */
export const fold = (word: string): string => word.normalize("NFC").toLowerCase()

export interface Words {
  /** Lines (from 1, ascending, without repetition) by folded word. */
  readonly lines: ReadonlyMap<string, ReadonlyArray<number>>
  /** Number of words, with repetitions. */
  readonly count: number
}

/** The lines of a text, ended by a line feed, a carriage return or both. */
export const linesOf = (text: string): ReadonlyArray<string> => text.split(/\r\n|\n|\r/)

/** Finds the lines of each word. Cost: one pass over the text. */
export const wordsOf = (text: string): Words => {
  const lines = new Map<string, Array<number>>()
  let count = 0
  for (const [index, line] of linesOf(text.normalize("NFC")).entries()) {
    for (const [word] of line.matchAll(run)) {
      if (word.length > MAX_WORD_LENGTH || !letter.test(word)) continue
      count += 1
      const folded = fold(word)
      const found = lines.get(folded)
      if (found === undefined) lines.set(folded, [index + 1])
      else if (found.at(-1) !== index + 1) found.push(index + 1)
    }
  }
  return { lines, count }
}

/** The folded word to search for, or `undefined` if the input is not a single word. */
export const searched = (input: string): string | undefined => {
  const folded = fold(input.trim())
  return folded.length <= MAX_WORD_LENGTH && /^[\p{L}\p{M}\p{N}_]+$/u.test(folded) && letter.test(folded)
    ? folded
    : undefined
}
