import { BigDecimal } from "effect"
import { expect, it } from "vitest"
import type { Cell } from "../../../src/cli/query/cells.ts"
import { asCsv, asJson } from "../../../src/cli/query/formats.ts"

const csvOf = (cell: Cell, isJson = false) => asCsv([{ name: "a", isJson }])([[cell]])[1]

it.each<[Cell, string]>([
  ["=1+1", `"'=1+1"`],
  ["'=1", `"''=1"`],
  ["NULL", '"NULL"'],
  ["+49 30", `"'+49 30"`],
  ["-5", `"'-5"`],
  ["@SUM(1,1)", `"'@SUM(1,1)"`],
  ["\tx", `"'\tx"`],
  ["\rx", `"'\rx"`],
  [" =1", `"' =1"`],
  ["a;=1", '"a;=1"'],
  ["a=1", "a=1"],
  [Uint8Array.of(0xf8), `"'+A=="`],
  [-5, "-5"],
  [-5n, "-5"],
  [BigDecimal.make(-15n, 1), "-1.5"]
])("CSV has no formula, and keeps a number: %o", (cell, field) => expect(csvOf(cell)).toBe(field))

it("CSV keeps a number in a column of JSON", () => {
  expect(csvOf("-1.5e-7", true)).toBe("-1.5e-7")
  expect(csvOf("-1+1", true)).toBe(`"'-1+1"`)
})

it("a header is text in CSV, and JSON is exact", () => {
  const headings = [{ name: "-1", isJson: true }]
  expect(asCsv(headings)([])).toEqual([`"'-1"`])
  expect(asJson([{ name: "=a", isJson: false }])([["=1"]])).toEqual(['{"=a":"=1"}'])
})
