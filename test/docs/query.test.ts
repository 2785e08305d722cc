/** Runs the examples of `weft query` in the manual. */
import * as fs from "node:fs"
import * as path from "node:path"
import { Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { storeWith } from "../../packages/server/test/support/queriedStore.ts"

const key = Schema.String

it("prints what docs/operations/query.md shows", async () => {
  const Order = Schema.Struct({
    userId: key,
    cents: Schema.Int,
    placedAt: Schema.Date,
    items: Schema.Array(Schema.Struct({ sku: key, count: Schema.Int }))
  })
  const order = (userId: string, time: string, ...skus: ReadonlyArray<string>) => ({
    userId,
    cents: 500,
    placedAt: new Date(time),
    items: skus.map((sku) => ({ sku, count: 2 }))
  })
  const User = Schema.Struct({ name: key, password: Schema.Redacted(key) })
  const { query } = await storeWith(
    DMap.make("users", { key, value: User }).setMany(
      ["Ada", "Bob"].map((name) => [name.toLowerCase(), { name, password: Redacted.make("secret") }])
    ),
    DMap.make("orders", { key: Schema.Int, value: Order }).setMany([
      [1, order("ada", "2024-02-29T23:59:59Z", "tea")],
      [2, order("ada", "2024-03-01T10:00:00Z", "tea", "cake")],
      [3, order("bob", "2024-03-02T08:15:00.250Z", "tea")]
    ])
  )
  const page = fs.readFileSync(path.join(import.meta.dirname, "../../docs/operations/query.md"), "utf8")
  const examples = [...page.matchAll(/^\$ weft query(.*)\n([^$`]*)/gm)]
  expect(examples).toHaveLength(6)
  for (const [, line, printed] of examples) {
    const args = Array.from(line!.matchAll(/"([^"]*)"|(\S+)/g), ([, quoted, plain]) => quoted ?? plain!)
    expect(await query(...args)).toEqual({ printed: printed!.trimEnd(), errors: "", exitCode: 0 })
  }
})
