#!/bin/sh
# PgBouncer 1.18: in transaction mode, a notification goes to a client that has never listened.
#
# Expected: `LISTEN` through the pool succeeds, and its notifications are dropped.
# Seen: the connection to the server goes on listening. Any client that has it when a notification arrives gets the channel
# and the payload, and the client that has listened gets nothing. So listen on a direct connection, and keep secrets out
# of payloads. conda-forge has no PgBouncer, so this script uses that of the machine.
set -eu
folder=$(mktemp -d)
user=
trap 'kill $(cat pid) || true; $user bin/bin/pg_ctl --pgdata "$folder/data" --mode immediate --silent stop || true; rm -rf "$folder"' EXIT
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

echo '"me" ""' > users
cat > pool.ini <<INI
[databases]
postgres = host=$folder
[pgbouncer]
unix_socket_dir = $folder
listen_port = 6432
auth_type = trust
auth_file = users
pool_mode = transaction
default_pool_size = 1
pidfile = pid
logfile = pool.log
INI
PATH=$PATH:/usr/sbin $user pgbouncer --daemon --quiet pool.ini
until $sql --port 6432 --command "SELECT" > log 2>&1; do sleep 0.1; done
cat > stranger <<SH
$sql --port 6432 --command "BEGIN" --command "\\! $sql --command \\"NOTIFY orders, 'secret'\\"" --command "COMMIT" > stranger.out
SH
$sql --port 6432 --command "LISTEN orders" --command '\! sh stranger' --command "SELECT" > listener.out
for client in listener stranger; do echo "notifications of the $client: $(grep --count secret $client.out)"; done | tee seen
cat > expected <<'SEEN'
notifications of the listener: 0
notifications of the stranger: 1
SEEN
diff expected seen && echo "as recorded"
