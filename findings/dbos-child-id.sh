#!/bin/sh
# DBOS 5.3: a child workflow gets the result of an unrelated workflow whose id is that of the parent with `-0` appended.
#
# Expected: the generated id of a child can't meet the ids that callers choose, or the collision is an error.
# Seen: the child of "order-1" is "order-1-0". If a caller has used that id for the same function, the child never runs,
# and the parent gets the other result without an error. Don't end your own ids with a hyphen and a number.
set -eu
folder=$(mktemp -d)
chmod 755 "$folder"
# PostgreSQL refuses to run as root.
as_user=$([ "$(id -u)" != 0 ] || echo "setpriv --reuid=65534 --regid=65534 --clear-groups")
trap '$as_user pg_ctl stop --silent --pgdata "$folder/data" || true; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/env" --override-channels --channel conda-forge nodejs=24.16.0 postgresql=18.6
export PATH="$folder/env/bin:$PATH"
npm install --silent --prefix "$folder" @dbos-inc/dbos-sdk@5.3.0
mkdir data
[ -z "$as_user" ] || chown 65534 data
port=$(node -e 'const s = net.createServer().listen(0, () => (console.log(`${s.address().port}`), s.close()))')
$as_user initdb --pgdata data --username shop --auth trust --no-sync > /dev/null
$as_user pg_ctl start --silent --pgdata data --log data/log --options "-p $port -k $folder/data"
export URL="postgres://shop@127.0.0.1:$port/postgres"
cat > program.mjs <<'PROGRAM'
import { DBOS } from "@dbos-inc/dbos-sdk"

const charge = DBOS.registerWorkflow(async (cents) => `charged ${cents}`, { name: "charge" })
const order = DBOS.registerWorkflow((cents) => charge(cents), { name: "order" })
DBOS.setConfig({ name: "shop", systemDatabaseUrl: process.env.URL, logLevel: "error" })
await DBOS.launch()
const run = async (workflow, workflowID, cents) => (await DBOS.startWorkflow(workflow, { workflowID })(cents)).getResult()
console.log("order-1-0:", await run(charge, "order-1-0", 5))
console.log("order-1:", await run(order, "order-1", 900))
console.log("order-2:", await run(order, "order-2", 900))
await DBOS.shutdown()
PROGRAM
node program.mjs | tee seen
cat > expected <<'SEEN'
order-1-0: charged 5
order-1: charged 5
order-2: charged 900
SEEN
diff expected seen && echo "as recorded"
