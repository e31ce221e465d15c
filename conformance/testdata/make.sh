#!/bin/sh
# Creates etcd-VERSION.db: a snapshot of an old etcd that was killed with SIGKILL and restarted.
#   make.sh VERSION ETCD ETCDCTL
# Prints the server's HashKV response, which tests/snapshots.rs expects.
set -eu
version=$1 etcd=$2 etcdctl=$3
file=$(cd "$(dirname "$0")" && pwd)/etcd-$version.db
dir=$(mktemp -d)
trap 'kill -9 "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT
export ETCDCTL_ENDPOINTS=127.0.0.1:42379

start() {
  "$etcd" --data-dir "$dir/data" --listen-client-urls http://127.0.0.1:42379 \
    --advertise-client-urls http://127.0.0.1:42379 --listen-peer-urls http://127.0.0.1:42380 \
    --initial-advertise-peer-urls http://127.0.0.1:42380 \
    --initial-cluster default=http://127.0.0.1:42380 >>"$dir/log" 2>&1 &
  server=$!
  until "$etcdctl" endpoint health >>"$dir/log" 2>&1; do sleep 0.1; done
}

start
lease=$("$etcdctl" lease grant 3600 | cut -d ' ' -f 2)
for number in 1 2 3 4 5; do "$etcdctl" put "key/$number" "first $number"; done
"$etcdctl" del key/2
"$etcdctl" put key/1 second
"$etcdctl" compaction 8
"$etcdctl" put attached value --lease="$lease"
"$etcdctl" txn <<'TXN'

put key/6 one
put key/7 two
del key/3


TXN
for number in 1 2 3 4 5; do "$etcdctl" put "key/$number" "third $number"; done
"$etcdctl" del key/4 key/6
"$etcdctl" role add reader
"$etcdctl" role grant-permission reader read key/ key0
"$etcdctl" user add ann:secret
"$etcdctl" user grant-role ann reader
kill -9 "$server"
wait "$server" || true
start
"$etcdctl" put last value
"$etcdctl" put last 'after it was killed'
rm -f "$file"
"$etcdctl" snapshot save "$file"
"$etcdctl" endpoint hashkv --write-out fields
