#!/bin/sh
# Drizzle 0.45 and Prisma 7.10: after a `query_timeout` of `pg`, the next transaction commits the rows of the one that failed.
#
# Expected: a transaction that has rejected has written nothing.
# Seen: the statement goes on waiting in the server. So the client's ROLLBACK waits behind it, times out too, and is never
# sent. The connection returns to the pool with its transaction open, and the next COMMIT on it commits both. Kysely closes
# the connection instead. Use the server's `statement_timeout`, not `query_timeout`.
set -eu
folder=$(mktemp -d)
chmod 755 "$folder"
# PostgreSQL refuses to run as root.
as_user=$([ "$(id -u)" != 0 ] || echo "setpriv --reuid=65534 --regid=65534 --clear-groups")
trap '$as_user pg_ctl stop --silent --pgdata "$folder/data" || true; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/env" --override-channels --channel conda-forge nodejs=24.16.0 postgresql=18.6
export PATH="$folder/env/bin:$PATH"
npm install --silent --prefix "$folder" pg@8.23.1 drizzle-orm@0.45.4 kysely@0.29.10 @prisma/client@7.10.1 @prisma/adapter-pg@7.10.1
mkdir data
[ -z "$as_user" ] || chown 65534 data
port=$(node -e 'const s = net.createServer().listen(0, () => (console.log(`${s.address().port}`), s.close()))')
$as_user initdb --pgdata data --username shop --auth trust --no-sync > /dev/null
$as_user pg_ctl start --silent --pgdata data --log data/log --options "-p $port -k $folder/data"
export URL="postgres://shop@127.0.0.1:$port/postgres"
cat > program.mjs <<'PROGRAM'
import { PrismaPg } from "@prisma/adapter-pg"
import { getPrismaClient } from "@prisma/client/runtime/client"
import { drizzle } from "drizzle-orm/node-postgres"
import { Kysely, PostgresDialect, sql } from "kysely"
import pg from "pg"

// This is what `prisma generate` writes for a schema without models.
const compiler = "@prisma/client/runtime/query_compiler_fast_bg.postgresql"
const PrismaClient = getPrismaClient({
  previewFeatures: [],
  clientVersion: "7.10.1",
  activeProvider: "postgresql",
  inlineSchema: 'datasource db {\n provider = "postgresql"\n}',
  runtimeDataModel: { models: {}, enums: {}, types: {} },
  parameterizationSchema: { strings: [], graph: "AAAA" },
  compilerWasm: {
    getRuntime: () => import(`${compiler}.mjs`),
    getQueryCompilerWasmModule: async () =>
      new WebAssembly.Module(Buffer.from((await import(`${compiler}.wasm-base64.mjs`)).wasm, "base64")),
    importName: "./query_compiler_fast_bg.js"
  }
})

const options = { connectionString: process.env.URL, max: 1, query_timeout: 2000 }
const ofDrizzle = drizzle(new pg.Pool(options))
const ofPrisma = new PrismaClient({ adapter: new PrismaPg(options) })
const ofKysely = new Kysely({ dialect: new PostgresDialect({ pool: new pg.Pool(options) }) })
const patient = { maxWait: 60_000, timeout: 60_000 }
const clients = {
  Drizzle: (body) => ofDrizzle.transaction((tx) => body((text) => tx.execute(text))),
  Prisma: (body) => ofPrisma.$transaction((tx) => body((text) => tx.$executeRawUnsafe(text)), patient),
  Kysely: (body) => ofKysely.transaction().execute((tx) => body((text) => sql.raw(text).execute(tx)))
}
const other = await new pg.Client(process.env.URL).connect()
await other.query("create table orders (name text); create table stock as select 10 as items")
for (const [name, transaction] of Object.entries(clients)) {
  await other.query("begin; select from stock for update")
  const first = await transaction(async (send) => {
    await send("insert into orders values ('first')")
    await send("update stock set items = items - 1")
  }).then(() => "resolved", () => "rejected")
  await other.query("rollback")
  await transaction((send) => send("insert into orders values ('second')"))
  const { rows } = await other.query("delete from orders returning name")
  console.log(`${name}: the first has ${first}, and the table has`, rows.map((row) => row.name).sort().join(" and "))
}
process.exit()
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
Drizzle: the first has rejected, and the table has first and second
Prisma: the first has rejected, and the table has first and second
Kysely: the first has rejected, and the table has second
SEEN
diff expected seen && echo "as recorded"
