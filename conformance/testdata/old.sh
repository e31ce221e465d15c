#!/bin/sh
# Creates etcd-3.4.tar.gz, etcd-3.5.tar.gz and etcd-3.6.tar.gz: data directories of old etcd
# versions that were killed. Prints the constant `OLD` for tests/takeover.rs.
#
#   old.sh DIR ETCDCTL
#
# DIR contains the programs 3.4/etcd, 3.5/etcd and 3.6/etcd. Ports 23790 and 23800 must be free.
set -eu
servers=$1 ctl=$2
here=$(cd "$(dirname "$0")" && pwd)
url=http://127.0.0.1:23790
peer=http://127.0.0.1:23800
for version in 3.4 3.5 3.6; do
  data=$(mktemp -d)
  "$servers/$version/etcd" --name m --data-dir "$data" --snapshot-count 10 \
    --listen-client-urls $url --advertise-client-urls $url \
    --listen-peer-urls $peer --initial-advertise-peer-urls $peer --initial-cluster m=$peer >"$data.log" 2>&1 &
  server=$!
  run() { "$ctl" --endpoints $url "$@" >/dev/null; }
  until run endpoint health 2>/dev/null; do sleep 0.1; done
  lease=$("$ctl" --endpoints $url lease grant 100000 | cut -d' ' -f2)
  for key in 1 2 3 4 5 6 7 8; do run put "key/$key" "of $version"; done
  run put --lease="$lease" leased value
  run compaction 6
  run del key/3
  run role add reader
  run role grant-permission reader read key/ key0
  run user add ann:secret
  run user grant-role ann reader
  # Commit the database here, so that the following entries are only in the log.
  run defrag
  run put key/1 last
  run del --range key/2 key/4
  hash=$("$ctl" --endpoints $url endpoint hashkv --write-out json)
  kill -9 $server
  wait $server 2>/dev/null || true
  rm -f "$data"/member/wal/*.tmp
  # Store the zeros that etcd preallocates as holes.
  for log in "$data"/member/wal/*.wal; do
    cp --sparse=always "$log" "$data/log" && mv "$data/log" "$log"
  done
  tar --sparse --owner=0 --group=0 -C "$data" -czf "$here/etcd-$version.tar.gz" member
  echo "$hash" | sed -E "s/.*\"revision\":([0-9]+).*\"hash\":([0-9]+).*/(\"$version\", \2, \1),/"
  rm -rf "$data" "$data.log"
done
