#!/bin/sh
# Creates updated-learner-log.tar.gz and updated-learner-snapshot.tar.gz: data directories of a sole
# voter whose learner never started and got new peer URLs. In the first, these changes are only in
# the raft log. In the second, a snapshot file covers them.
#
#   updated-learner.sh ETCD ETCDCTL
#
# ETCD is a release that lists such a learner as a voter, such as 3.4.23. Ports 23790 and 23800 must
# be free.
set -eu
etcd=$1 ctl=$2
here=$(cd "$(dirname "$0")" && pwd)
url=http://127.0.0.1:23790
peer=http://127.0.0.1:23800
run() { "$ctl" --endpoints $url "$@"; }
for kind in log:1000 snapshot:5; do
  data=$(mktemp -d)
  "$etcd" --name m --data-dir "$data" --snapshot-count "${kind#*:}" \
    --listen-client-urls $url --advertise-client-urls $url \
    --listen-peer-urls $peer --initial-advertise-peer-urls $peer --initial-cluster m=$peer 2>/dev/null &
  server=$!
  until run endpoint health 2>/dev/null; do sleep 0.1; done
  run member add learner --learner --peer-urls http://127.0.0.1:1
  learner=$(run member list | grep unstarted | cut -d, -f1)
  run member update "$learner" --peer-urls http://127.0.0.1:2
  for value in 1 2 3 4 5 6 7 8; do run put key $value; done
  kill $server
  wait $server || true
  rm -f "$data"/member/wal/*.tmp
  fallocate --dig-holes "$data"/member/wal/*.wal
  tar --sparse --owner=0 --group=0 -C "$data" -czf "$here/updated-learner-${kind%:*}.tar.gz" member
  rm -rf "$data"
done
