#!/bin/sh
# Dexie 4.4: `delete` by a multi-entry index reports more items than the table had.
#
# Expected: the number of deleted items.
# Seen: an item counts once for each of its keys in the range. So call `distinct` first if you use the number.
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
db.version(1).stores({ items: "name, *tags" })

console.log("Dexie", Dexie.semVer)
for (const isDistinct of [false, true]) {
  await db.items.bulkAdd([{ name: "tea", tags: ["drink", "hot"] }, { name: "milk", tags: ["drink"] }])
  const before = await db.items.count()
  const query = db.items.where("tags").anyOf("drink", "hot")
  const deleted = await (isDistinct ? query.distinct() : query).delete()
  console.log(`distinct ${isDistinct}: ${before} before, ${deleted} deleted, ${await db.items.count()} after`)
}
PROGRAM
node query.mjs | tee seen
cat > expected <<'SEEN'
Dexie 4.4.7
distinct false: 2 before, 3 deleted, 0 after
distinct true: 2 before, 2 deleted, 0 after
SEEN
diff expected seen && echo "as recorded"
