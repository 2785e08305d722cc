#!/bin/sh
# PostgreSQL 18: `LISTEN` cuts a long channel name to 63 bytes, but `pg_notify` refuses the same name.
#
# Expected: both fail for a name above 63 bytes.
# Seen: `LISTEN` and `NOTIFY` succeed with a notice. So two channels whose names begin alike are one, and a listener gets
# the messages of the other. `pg_notify` fails, and with it its transaction. Use a hash as the name of a channel.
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

long=$(printf 'x%.0s' $(seq 63))
{
  $sql --command "LISTEN ${long}_mine" --command "NOTIFY ${long}_yours, 'for another channel'" 2> log | grep --only-matching "for another channel"
  $sql --command "SELECT pg_notify('${long}_mine', '')" 2>&1 || true
} | tee seen
cat > expected <<'SEEN'
for another channel
ERROR:  channel name too long
SEEN
diff expected seen && echo "as recorded"
