#!/bin/sh
# PostgreSQL 18: each `NOTIFY` wakes the server processes of all listeners of the database, whatever their channels.
#
# Expected: a session that listens to another channel costs nothing, as with Redis.
# Seen: its client gets no byte, but its server process wakes for each notification and reads the queue. Only listeners in
# other databases sleep on. So the cost is notifications times listeners, and channels don't lower it. Send few
# notifications, several in one transaction, and listen with one connection for each process.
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

$sql --command "CREATE DATABASE other"
cat > notify <<'SH'
wakeUps() { awk '/^voluntary_ctxt_switches/ { print $2 }' /proc/$1/status; }
before=$(wakeUps $1)
for i in $(seq 50); do echo "NOTIFY busy; SELECT pg_sleep(0.02);"; done | $sql > log
if [ $(($(wakeUps $1) - before)) -gt 25 ]; then echo wakes; else echo sleeps; fi
SH
export sql
for database in postgres other; do
  printf 'a listener on another channel in the database %s ' $database
  printf '%s\n' "LISTEN quiet;" "SELECT pg_backend_pid() AS pid \\gset" '\setenv PID :pid' '\! sh notify $PID' | $sql --dbname $database
done | tee seen
cat > expected <<'SEEN'
a listener on another channel in the database postgres wakes
a listener on another channel in the database other sleeps
SEEN
diff expected seen && echo "as recorded"
