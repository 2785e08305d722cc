#!/bin/sh
# TinyBase 10.0: a query with `having` loses a group after another group has left its result and come back.
#
# Expected: the groups that a new query gives for the same rows.
# Seen: a group that fails the condition frees the id of its result row, but remembers it. The next new group gets that
# id. When the first group meets the condition again, it overwrites that row. There is no error. So leave out `having`,
# and filter the result yourself.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --legacy-peer-deps --prefix "$folder" tinybase@10.0.1
cat > having.mjs <<'PROGRAM'
import { createQueries, createStore } from "tinybase"

const store = createStore()
const queries = createQueries(store)
const define = (name, hasCondition) =>
  queries.setQueryDefinition(name, "orders", ({ group, having, select }) => {
    select("customer")
    select("amount")
    group("amount", "sum").as("total")
    if (hasCondition) having((cell) => cell("total") >= 100)
  })

define("live", true)
define("live without having", false)
store.setRow("orders", "1", { customer: "ada", amount: 100 })
store.setCell("orders", "1", "amount", 50)
store.setRow("orders", "2", { customer: "bob", amount: 200 })
store.setRow("orders", "3", { customer: "ada", amount: 70 })
define("new", true)

for (const name of queries.getQueryIds()) {
  const rows = Object.values(queries.getResultTable(name))
  console.log(`${name}:`, rows.map(({ customer, total }) => `${customer} ${total}`).sort().join(", "))
}
PROGRAM
node having.mjs | tee seen
cat > expected <<'SEEN'
live: ada 120
live without having: ada 120, bob 200
new: ada 120, bob 200
SEEN
diff expected seen && echo "as recorded"
