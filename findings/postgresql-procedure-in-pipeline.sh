#!/bin/sh
# PostgreSQL 18: a procedure may commit as the first statement of a pipeline, but not as the second.
#
# Expected: without `BEGIN`, a procedure can always commit. On PostgreSQL 15.18 both orders work.
# Seen: after any other statement of the same pipeline, its `COMMIT` fails. So a driver that sends a setting together with
# each call breaks such a procedure at the upgrade. Send the `CALL` first, or alone.
set -eu
folder=$(mktemp -d)
user=
trap '$user bin/bin/pg_ctl --pgdata "$folder/data" --mode immediate --silent stop || true; rm -rf "$folder"' EXIT
# The server refuses to run as root.
if [ "$(id -u)" = 0 ]; then
  chown 65534 "$folder"
  user="setpriv --reuid=65534 --regid=65534 --clear-groups"
fi
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/bin" --override-channels --channel conda-forge postgresql=18.6
$user bin/bin/initdb --pgdata "$folder/data" --username me --auth trust --no-sync > log
$user bin/bin/pg_ctl --pgdata "$folder/data" --options "-k '$folder' -c listen_addresses=''" --log "$folder/data/log" --wait start > log
sql="bin/bin/psql --host $folder --username me --dbname postgres --no-psqlrc --quiet --tuples-only --no-align"

$sql --command "CREATE PROCEDURE commits(OUT said text) LANGUAGE plpgsql AS 'BEGIN COMMIT; said := ''committed''; END'"
pipeline() {
  printf '%s\n' '\startpipeline' "$1;" "$2;" '\endpipeline' | $sql --set VERBOSITY=terse 2>&1 | grep --invert-match '^1$'
}
{
  pipeline "CALL commits(null)" "SELECT 1"
  pipeline "SELECT 1" "CALL commits(null)"
} | tee seen
cat > expected <<'SEEN'
committed
ERROR:  invalid transaction termination
SEEN
diff expected seen && echo "as recorded"
