/** Tests how the demo splits a text into words. */
import { assert, describe, it } from "@effect/vitest"
import { fold, linesOf, searched, MAX_WORD_LENGTH, wordsOf } from "../src/Words.ts"

const table = (text: string): Readonly<Record<string, ReadonlyArray<number>>> => Object.fromEntries(wordsOf(text).lines)

describe("words", () => {
  const rows: ReadonlyArray<readonly [string, string, Readonly<Record<string, ReadonlyArray<number>>>]> = [
    ["an empty text has no words", "", {}],
    ["each word is listed with its line", "one two\nthree", { one: [1], two: [1], three: [2] }],
    ["a line is listed once, however often it contains the word", "a a a\nb\na", { a: [1, 3], b: [2] }],
    ["upper and lower case are the same word", "Schedule schedule SCHEDULE", { schedule: [1] }],
    ["digits belong to words that have a letter", "v2 42 x_1 _", { v2: [1], x_1: [1] }],
    ["words of any script are found", "Straße 日本 naïve", { straße: [1], 日本: [1], naïve: [1] }],
    ["composed and decomposed characters are equal", "\u00e9t\u00e9\ne\u0301te\u0301", { "\u00e9t\u00e9": [1, 2] }],
    ["CRLF, CR and LF each end a line", "a\r\nb\rc\nd", { a: [1], b: [2], c: [3], d: [4] }],
    ["names of object properties are words", "constructor __proto__", { constructor: [1], ["__proto__"]: [1] }],
    ["a word longer than MAX_WORD_LENGTH is skipped", "x".repeat(MAX_WORD_LENGTH + 1), {}]
  ]
  for (const [name, text, want] of rows) it(name, () => assert.deepStrictEqual(table(text), want))

  it("counts every occurrence", () => assert.strictEqual(wordsOf("a a\nb 7").count, 3))

  it("a search term must be one word, and its case is ignored", () => {
    assert.strictEqual(searched(" Schedule "), "schedule")
    for (const none of ["", "two words", "a-b", "42", "x".repeat(MAX_WORD_LENGTH + 1)]) {
      assert.isUndefined(searched(none), none)
    }
  })

  it("case folding does not depend on the normalization form", () => assert.strictEqual(fold("E\u0301"), "\u00e9"))

  it("lines are split as an editor does", () => assert.deepStrictEqual(linesOf("a\r\nb"), ["a", "b"]))
})
