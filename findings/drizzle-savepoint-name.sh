#!/bin/sh
# Drizzle 0.45: a nested transaction that fails can keep its rows.
#
# Expected: a nested transaction that rejects leaves no row, as in Postgres.js.
# Seen: Drizzle names a savepoint by the depth of the handle, and does not release it after a rollback. If a helper inside
# begins another nested transaction on the outer handle, both savepoints are "sp1". When both fail, the second rollback
# returns to the inner savepoint again, and the rows before it are committed. Always pass the innermost handle on.
set -eu
folder=$(mktemp -d)
chmod 755 "$folder"
# PostgreSQL refuses to run as root.
as_user=$([ "$(id -u)" != 0 ] || echo "setpriv --reuid=65534 --regid=65534 --clear-groups")
trap '$as_user pg_ctl stop --silent --pgdata "$folder/data" || true; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/env" --override-channels --channel conda-forge nodejs=24.16.0 postgresql=18.6
export PATH="$folder/env/bin:$PATH"
npm install --silent --prefix "$folder" pg@8.23.1 drizzle-orm@0.45.4 postgres@4.4.0
mkdir data
[ -z "$as_user" ] || chown 65534 data
port=$(node -e 'const s = net.createServer().listen(0, () => (console.log(`${s.address().port}`), s.close()))')
$as_user initdb --pgdata data --username shop --auth trust --no-sync > /dev/null
$as_user pg_ctl start --silent --pgdata data --log data/log --options "-p $port -k $folder/data"
export URL="postgres://shop@127.0.0.1:$port/postgres"
cat > program.mjs <<'PROGRAM'
import { drizzle } from "drizzle-orm/node-postgres"
import postgres from "postgres"

const [db, sql] = [drizzle(process.env.URL), postgres(process.env.URL)]
await sql`create table orders (name text)`
const run = async (name, transaction, nested, send) => {
  await transaction(async (tx) => {
    const order = nested(tx, async () => {
      await send(tx, "insert into orders values ('tea')")
      await nested(tx, async () => {
        throw new Error("The payment has failed")
      })
    })
    await order.catch(() => console.log(`${name}: the nested transaction has rejected`))
  })
  console.log(`${name}: rows:`, String((await sql`delete from orders`).count))
}
await run("Drizzle", (body) => db.transaction(body), (tx, body) => tx.transaction(body), (tx, text) => tx.execute(text))
await run("Postgres.js", (body) => sql.begin(body), (tx, body) => tx.savepoint(body), (tx, text) => tx.unsafe(text))
process.exit()
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
Drizzle: the nested transaction has rejected
Drizzle: rows: 1
Postgres.js: the nested transaction has rejected
Postgres.js: rows: 0
SEEN
diff expected seen && echo "as recorded"
