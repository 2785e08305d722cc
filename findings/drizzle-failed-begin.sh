#!/bin/sh
# Drizzle 0.45: if BEGIN fails, the pool of `pg` loses that connection for good.
#
# Expected: a transaction gives its connection back, however it ends.
# Seen: the connection counts as in use for ever, so each such error makes the pool smaller. Here the server has just ended the idle
# connection, as at a restart. PgBouncer's `query_wait_timeout` does the same. Kysely gives the connection back.
# Set `connectionTimeoutMillis`, and restart the process if the pool is used up.
set -eu
folder=$(mktemp -d)
chmod 755 "$folder"
# PostgreSQL refuses to run as root.
as_user=$([ "$(id -u)" != 0 ] || echo "setpriv --reuid=65534 --regid=65534 --clear-groups")
trap '$as_user pg_ctl stop --silent --pgdata "$folder/data" || true; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/env" --override-channels --channel conda-forge nodejs=24.16.0 postgresql=18.6
export PATH="$folder/env/bin:$PATH"
npm install --silent --prefix "$folder" pg@8.23.1 drizzle-orm@0.45.4 kysely@0.29.10
mkdir data
[ -z "$as_user" ] || chown 65534 data
port=$(node -e 'const s = net.createServer().listen(0, () => (console.log(`${s.address().port}`), s.close()))')
$as_user initdb --pgdata data --username shop --auth trust --no-sync > /dev/null
$as_user pg_ctl start --silent --pgdata data --log data/log --options "-p $port -k $folder/data"
export URL="postgres://shop@127.0.0.1:$port/postgres"
cat > program.mjs <<'PROGRAM'
import { execFileSync } from "node:child_process"
import { drizzle } from "drizzle-orm/node-postgres"
import { Kysely, PostgresDialect } from "kysely"
import pg from "pg"

const clients = {
  Drizzle: (pool) => drizzle(pool).transaction(async () => {}),
  Kysely: (pool) => new Kysely({ dialect: new PostgresDialect({ pool }) }).transaction().execute(async () => {})
}
for (const [name, transaction] of Object.entries(clients)) {
  const pool = new pg.Pool({ connectionString: process.env.URL }).on("error", () => {})
  let ended
  pool.on("connect", (connection) => {
    ended = new Promise((resolve) => connection.on("error", () => {}).on("end", resolve))
  })
  for (let i = 0; i < 3; i++) {
    const { rows } = await pool.query("select pg_backend_pid() as pid")
    // This blocks, so the pool has not noticed the loss when the transaction begins.
    execFileSync("psql", ["-Xc", `select pg_terminate_backend(${rows[0].pid}, 60000)`, process.env.URL])
    await transaction(pool).then(() => console.log("resolved"), () => {})
    await ended
  }
  console.log(`${name}: connections in use after 3 failed transactions: ${pool.totalCount - pool.idleCount}`)
}
process.exit()
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
Drizzle: connections in use after 3 failed transactions: 3
Kysely: connections in use after 3 failed transactions: 0
SEEN
diff expected seen && echo "as recorded"
