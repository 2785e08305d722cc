#!/bin/sh
# convex-test 0.0.73: a filter and an index disagree on the same comparison, if a field is missing or has another type.
#
# Expected: `filter` selects what `withIndex` selects, by the one order that `compareValues` of Convex has for all values.
# Seen: the index follows that order, in which a missing field and `null` are below all numbers, and strings above. The
# filter compares as JavaScript does. So a test can change its result when a query gets an index.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" convex-test@0.0.73 convex@1.51.1
cat > query.mjs <<'PROGRAM'
import { defineSchema, defineTable } from "convex/server"
import { compareValues, v } from "convex/values"
import { convexTest } from "convex-test"

const items = [{ name: "missing" }, { name: "null", price: null }, { name: "five", price: 5 }, { name: "text", price: "ask" }]
const price = v.optional(v.union(v.null(), v.number(), v.string()))
const schema = defineSchema({ items: defineTable({ name: v.string(), price }).index("byPrice", ["price"]) })
const names = (found) => found.map(({ name }) => name).join(" ")

await convexTest(schema, { "./_generated/api.js": async () => ({}) }).run(async ({ db }) => {
  for (const item of items) await db.insert("items", item)
  for (const [operator, bound, sign] of [["lt", 10, -1], ["gt", -10, 1]]) {
    const ordered = items.filter(({ price }) => Math.sign(compareValues(price, bound)) === sign)
    const indexed = await db.query("items").withIndex("byPrice", (q) => q[operator]("price", bound)).collect()
    const filtered = await db.query("items").filter((q) => q[operator](q.field("price"), bound)).collect()
    console.log(`${operator} ${bound}: compareValues [${names(ordered)}], index [${names(indexed)}], filter [${names(filtered)}]`)
  }
})
PROGRAM
node query.mjs | tee seen
cat > expected <<'SEEN'
lt 10: compareValues [missing null five], index [missing null five], filter [null five]
gt -10: compareValues [five text], index [five text], filter [null five]
SEEN
diff expected seen && echo "as recorded"
