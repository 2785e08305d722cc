#!/bin/sh
# Redis 8.8: `TIME` returns the same time for as long as a script runs.
#
# Expected: `TIME` reads the clock at each call, as it does in Redis 7.0.
# Seen: both calls return the same microsecond, in Valkey 9.1 too, although the script has worked in between. So a script
# can check a deadline only when it starts. Limit the work of a script by a count, and not by the time.
set -eu
folder=$(mktemp -d)
trap 'for cli in redis valkey; do $cli/bin/$cli-cli -s $cli.socket SHUTDOWN NOSAVE || true; done 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"

script="local function now() local time = redis.call('TIME') return time[1] * 1e6 + time[2] end
local start = now()
for i = 1, 1e6 do end
return now() - start"

for package in redis-server=8.8.0 valkey-server=9.1.0; do
  server=${package%%-*}
  cli="$server/bin/$server-cli -s $server.socket"
  micromamba create --yes --quiet --prefix "$folder/$server" --override-channels --channel conda-forge $package
  $server/bin/$server-server --port 0 --unixsocket "$folder/$server.socket" --save "" --daemonize yes --dir "$folder" > log
  until $cli PING > log 2>&1; do sleep 0.1; done
  echo "$package: $($cli EVAL "$script" 0) microseconds have passed"
done | tee seen
cat > expected <<'SEEN'
redis-server=8.8.0: 0 microseconds have passed
valkey-server=9.1.0: 0 microseconds have passed
SEEN
diff expected seen && echo "as recorded"
