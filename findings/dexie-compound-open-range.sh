#!/bin/sh
# Dexie 4.4: the first field of a compound index can be queried like an index of its own, but not by a range with one bound.
#
# Expected: the same answers from the index `[shelf+price]` as from an index `shelf`.
# Seen: `equals` and `between` agree. `above` and `below` are rejected with a `DataError`. So give such a range both
# bounds, with `Dexie.minKey` or `Dexie.maxKey`.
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
db.version(1).stores({ single: "name, shelf", compound: "name, [shelf+price]" })
const queries = {
  "equals 2": (shelf) => shelf.equals(2),
  "between 2 and maxKey": (shelf) => shelf.between(2, Dexie.maxKey),
  "above 1": (shelf) => shelf.above(1),
  "below 2": (shelf) => shelf.below(2)
}

console.log("Dexie", Dexie.semVer)
for (const table of [db.single, db.compound]) {
  await table.bulkAdd([{ name: "tea", shelf: 1, price: 5 }, { name: "milk", shelf: 2, price: 5 }])
  for (const [name, query] of Object.entries(queries)) {
    const answer = await query(table.where("shelf")).primaryKeys().catch((error) => error.name)
    console.log(`${table.name}, ${name}: ${answer}`)
  }
}
PROGRAM
node query.mjs | tee seen
cat > expected <<'SEEN'
Dexie 4.4.7
single, equals 2: milk
single, between 2 and maxKey: milk
single, above 1: milk
single, below 2: tea
compound, equals 2: milk
compound, between 2 and maxKey: milk
compound, above 1: DataError
compound, below 2: DataError
SEEN
diff expected seen && echo "as recorded"
