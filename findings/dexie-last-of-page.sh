#!/bin/sh
# Dexie 4.4: `last` of a query with a limit or an offset gives an item that is not in its result.
#
# Expected: the last item of what `toArray` gives, which is the cursor for the next page.
# Seen: `last` turns the whole index around, and applies the offset and the limit from the other end. So take the last
# item from the array.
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
db.version(1).stores({ items: "id, price" })
await db.items.bulkAdd([10, 20, 30, 40, 50, 60].map((price, id) => ({ id, price })))

console.log("Dexie", Dexie.semVer)
for (const offset of [0, 4]) {
  const page = () => db.items.orderBy("price").offset(offset).limit(2)
  const prices = (await page().toArray()).map(({ price }) => price)
  console.log(`offset ${offset}: page ${prices}, last ${(await page().last()).price}`)
}
PROGRAM
node query.mjs | tee seen
cat > expected <<'SEEN'
Dexie 4.4.7
offset 0: page 10,20, last 60
offset 4: page 50,60, last 20
SEEN
diff expected seen && echo "as recorded"
