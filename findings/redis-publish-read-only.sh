#!/bin/sh
# Redis 8.8: a read-only script may not publish, although `PUBLISH` is no write command.
#
# Expected: `EVAL_RO` allows each command without the flag `write`. A read-only replica accepts `PUBLISH`, too.
# Seen: the script fails with "Write commands are not allowed", in Valkey 9.1 too. The reason is that a message is passed on
# to replicas. So a script that only reads and publishes needs `EVAL`, and must not have the flag `no-writes`.
set -eu
folder=$(mktemp -d)
trap 'for cli in redis valkey; do $cli/bin/$cli-cli -s $cli.socket SHUTDOWN NOSAVE || true; done 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"

for package in redis-server=8.8.0 valkey-server=9.1.0; do
  server=${package%%-*}
  cli="$server/bin/$server-cli -s $server.socket"
  micromamba create --yes --quiet --prefix "$folder/$server" --override-channels --channel conda-forge $package
  $server/bin/$server-server --port 0 --unixsocket "$folder/$server.socket" --save "" --daemonize yes --dir "$folder" > log
  until $cli PING > log 2>&1; do sleep 0.1; done
  echo $package
  echo "flags that call it a write: $($cli COMMAND INFO PUBLISH | grep --count write)"
  $cli EVAL_RO "return redis.call('PUBLISH', 'news', 'hello')" 0 | grep --only-matching "Write commands are not allowed"
done | tee seen
cat > expected <<'SEEN'
redis-server=8.8.0
flags that call it a write: 0
Write commands are not allowed
valkey-server=9.1.0
flags that call it a write: 0
Write commands are not allowed
SEEN
diff expected seen && echo "as recorded"
