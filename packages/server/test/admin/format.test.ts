/** How the dashboard writes values in its tables. */
import { expect, it } from "vitest"
import { fieldOrder } from "../../dashboard/fieldOrder.ts"
import { inList, shortIds } from "../../dashboard/format.ts"
import { summary } from "../../dashboard/naming.ts"
import { isSystem, labelOf } from "../../dashboard/lists.ts"

it("lists of jobs are named after the states of the API", () => {
  expect((["planned", "failing", "dead"] as const).map(labelOf)).toEqual(["delayed", "delayed (retry)", "dead"])
})

it("only Weft's own collections are system collections", () => {
  const names = ["weft.calls", "wefts", "shop.weft.calls", "weft.audit"]
  expect(names.filter((name) => isSystem({ name }))).toEqual(["weft.calls", "weft.audit"])
})

it("ids are shortened, and words, numbers and addresses are not", () => {
  const ids = {
    '["0193f2a4-7b1c-7def-8a90-1b2c3dc2a4f1",2]': '["0193…c2a4f1",2]',
    "user_0193f2a4-7b1c-7def-8a90-1b2c3dc2a4f1": "user_0193…c2a4f1",
    "commit 9686244365bf5681e27e2e9ea59a4d905d8080db": "commit 9686…8080db",
    "n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg": "n4bQ…bDwCgg",
    "01ARZ3NDEKTSV4RRFFQ69G5FAV": "01AR…9G5FAV"
  }
  expect(Object.keys(ids).map(shortIds)).toEqual(Object.values(ids))
  const others = [
    "ten-days-without-a-phone-3a1c5ed2f2a1",
    "getUserAccountByEmailAddress",
    "123456789012345678901234567890",
    "customer117@example.com"
  ]
  expect(others.map(shortIds)).toEqual(others)
})

it("a table begins with a row's title field, and does not repeat its key", () => {
  const fields = { body: "long ".repeat(30), hash: { $weft: "redacted" }, id: "a", tags: ["x", "y"], title: "Tea" }
  const rowOf = (key: string) => ({ id: key, cells: { key }, fields })
  expect(fieldOrder([rowOf("a")])).toEqual(["title", "hash", "tags", "body"])
  expect(fieldOrder([rowOf("a"), rowOf("b")])).toContain("id")
  expect([fields.tags, ["x, y"], fields.hash].map(inList)).toEqual(["x, y", '["x, y"]', "••••••••"])
  expect(summary(fields.hash)).toBe("••••••••")
})
