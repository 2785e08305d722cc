#!/bin/sh
# Ceph 18.2: `ceph auth rm` prints nothing and succeeds, whether or not the user exists.
#
# Expected: it prints "updated", or "entity client.shpo does not exist", as Ceph 16.2 does.
# Seen: a misspelled name looks just like a deleted user. So check the name with `ceph auth get-key` first.
# conda-forge has no Ceph, so this script unpacks that of Debian 13. It needs root and `mmdebstrap`.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mmdebstrap --quiet --variant=extract --include='ceph-mon=18.2.7*,ceph-base=18.2.7*,dash,coreutils' trixie debian
for name in bin lib lib64; do [ -e debian/$name ] || ln -s usr/$name debian/$name; done

fsid=0b5c3a52-6f0e-4d0b-9c53-1d2a7e8f4b61
cat > debian/ceph.conf <<CONF
[global]
fsid = $fsid
mon host = v2:127.0.18.2:3300
public addr = 127.0.18.2
mon data = /mon
run dir = /
log file = /log
mon cluster log file = /log
auth cluster required = none
auth service required = none
auth client required = none
CONF
cat > debian/steps <<SH
ceph-mon --id a --mkfs || exit
ceph-mon --id a -f 2> log &
for command in "add client.shop" "rm client.shpo" "get-key client.shpo" "rm client.shop"; do
  output=\$(timeout 30 ceph auth \$command 2>&1)
  echo "\$command: exit code \$?, output '\$output'"
done
SH
# The monitor ends with the namespace.
unshare --pid --kill-child --root debian env PATH=/usr/bin CEPH_CONF=/ceph.conf dash /steps | tee seen
cat > expected <<'SEEN'
add client.shop: exit code 0, output 'added key for client.shop'
rm client.shpo: exit code 0, output ''
get-key client.shpo: exit code 2, output 'Error ENOENT: don't have client.shpo'
rm client.shop: exit code 0, output ''
SEEN
diff expected seen && echo "as recorded"
