#!/bin/sh
# DuckDB 2.0: if two sums of decimals meet in CASE or UNION, both are rounded to the shorter fraction, without an error.
#
# Expected: all digits, as in PostgreSQL, or an error.
# Seen: a sum is a DECIMAL(38, scale). Two of these have no common type, and DuckDB keeps the digits before the point.
# So 19.49 becomes 19, although `+` keeps the fraction. Cast both sums to one type. The median of decimals loses digits, too.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/node" --override-channels --channel conda-forge nodejs=24.16.0
export PATH="$folder/node/bin:$PATH"
npm install --silent --prefix "$folder" @duckdb/node-api@2.0.0-r.1
cat > decimals.mjs <<'PROGRAM'
import { DuckDBInstance } from "@duckdb/node-api"

const db = await (await DuckDBInstance.create(":memory:")).connect()
const show = async (name, sql) => console.log(name, (await db.runAndReadAll(sql)).getRows().join(" "))

await show("DuckDB", "SELECT version()")
await db.run("CREATE TABLE invoices (total DECIMAL(10, 2), fee DECIMAL(10, 0))")
await db.run("INSERT INTO invoices VALUES (19.49, 2), (0, 3)")
await show("plus:", "SELECT sum(total) + sum(fee) FROM invoices")
await show("case:", "SELECT CASE WHEN count(*) > 0 THEN sum(total) ELSE sum(fee) END FROM invoices")
await show("union:", "SELECT sum(total) FROM invoices UNION ALL SELECT sum(fee) FROM invoices ORDER BY 1")
await show("median of 2 and 3:", "SELECT median(fee) FROM invoices")
PROGRAM
node decimals.mjs | tee seen
cat > expected <<'SEEN'
DuckDB v2.0.0
plus: 24.49
case: 19
union: 5 19
median of 2 and 3: 2
SEEN
diff expected seen && echo "as recorded"
