#!/bin/sh
# Dexie 4.4: running a query can change what it gives the next time.
#
# Expected: `count`, `first` and `toArray` only read, so a page can count a query and then list it.
# Seen: after `first`, the query has one item. After `count`, a query with `distinct` has none, and neither has a
# clone that was made before. There is no error. So build the query anew for each call.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
# fake-indexeddb takes the place of the browser's database.
npm install --silent --prefix "$folder" dexie@4.4.7 fake-indexeddb@6.2.9
cat > query.mjs <<'PROGRAM'
import "fake-indexeddb/auto"
import { Dexie } from "dexie"

const db = new Dexie("shop")
db.version(1).stores({ items: "name, price, *tags" })
await db.items.bulkAdd([
  { name: "tea", price: 1, tags: ["drink", "hot"] },
  { name: "milk", price: 2, tags: ["drink"] },
  { name: "soup", price: 3, tags: ["hot"] }
])
const list = async (query) => (await query.toArray()).map(({ name }) => name)

console.log("Dexie", Dexie.semVer)
const byPrice = db.items.orderBy("price")
console.log("before first:", await list(byPrice))
await byPrice.first()
console.log("after first:", await list(byPrice))

const tagged = db.items.where("tags").anyOf("drink", "hot").distinct()
const clone = tagged.clone()
console.log("distinct, count:", await tagged.count())
console.log("after count:", await list(tagged))
console.log("its clone:", await list(clone))
PROGRAM
node query.mjs | tee seen
cat > expected <<'SEEN'
Dexie 4.4.7
before first: [ 'tea', 'milk', 'soup' ]
after first: [ 'tea' ]
distinct, count: 3
after count: []
its clone: []
SEEN
diff expected seen && echo "as recorded"
