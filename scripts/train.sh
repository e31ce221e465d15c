#!/usr/bin/env bash
# train.sh BINARY: runs typical loads against a server, to record the profile for scripts/release.sh.
#
# The compiler optimises code that the profile lacks for size. So every path whose speed matters
# needs a load here: TLS, authentication, replication, housekeeping and the JSON gateway, too.
set -euo pipefail
binary=$(realpath "${1:?usage: scripts/train.sh BINARY}")
cd "$(dirname "$0")/.."
export PATH=$PWD/conformance/reference/bin:$PATH
# A loopback address that no other server is likely to use.
host=127.$((RANDOM % 200 + 10)).$((RANDOM % 250)).$((RANDOM % 250 + 1))
work=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
# The flags with which the clients connect.
connect=()

# serve NUMBER SCHEME FLAG...
serve() {
    local client=$2://$host:2379$1 peer=$2://$host:2380$1
    "$binary" --name "m$1" --data-dir "$work/m$1" --listen-client-urls "$client" --advertise-client-urls "$client" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" "${@:3}" 2>>"$work/log" &
}

# ready FLAG...: waits until these endpoints answer.
ready() {
    connect=("$@")
    for _ in {1..20}; do
        ctl endpoint health 2>/dev/null && return
    done
    tail "$work/log" >&2
    return 1
}

# The servers write their profiles when they exit.
stop() {
    # shellcheck disable=SC2046 # one word for each server
    kill $(jobs -p)
    wait
}

ctl() {
    etcdctl "${connect[@]}" --command-timeout=60s "$@" >/dev/null
}

# load CONNECTIONS CLIENTS WORKLOAD FLAG...
load() {
    echo "  $3 by $2 clients"
    timeout 300 benchmark "${connect[@]}" "--conns=$1" "--clients=$2" "${@:3}" >"$work/load" 2>&1 || { tail "$work/load" >&2 && return 1; }
}

common_loads() {
    load 1 1 put --key-size=40 --key-space-size=1000 --total=3000 --val-size=500
    load 50 500 put --key-size=16 --key-space-size=50000 --total=60000 --val-size=256
    # Conditional updates, and a watch that wants the previous values, as in Kubernetes.
    etcdctl "${connect[@]}" watch '' --prefix --prev-kv >/dev/null &
    load 1 20 stm --keys=5000 --txn-wr-percent=100 --total=8000 --val-size=1500
    load 1 3 stm --keys=5000 --txn-wr-percent=100 --total=4000 --val-size=1500
    kill $!
    wait $! || true
    ctl put key value
    load 1 1 range key --total=4000
    load 50 500 range key --total=30000
    load 20 100 lease-keepalive --total=15000
    load 5 20 watch --streams=20 --watch-per-stream=20 --watched-key-total=200 --key-space-size=200 --put-total=5000
}

# Objects of the size of pods, listed at the newest and at older revisions.
lists() {
    load 10 100 put --key-size=40 --key-space-size=10000 --total=15000 --val-size=4096
    for revision in 0 70000 90000; do
        ctl get '' --prefix "--rev=$revision" --limit=500
        ctl get '' --prefix "--rev=$revision" --keys-only
        ctl get '' --prefix "--rev=$revision"
    done
    # After a deletion, old lists take another path.
    ctl del key
    ctl get '' --prefix --rev=90000
}

housekeeping() {
    load 2 8 put --key-space-size=200 --total=600 --val-size=100000
    # A watch that catches up with the history, until it is stopped.
    timeout 5 etcdctl "${connect[@]}" watch '' --prefix --prev-kv --rev=1 >/dev/null || [ $? = 124 ]
    ctl endpoint hashkv
    ctl snapshot save "$work/snapshot" 2>/dev/null
    ctl del --from-key $'\x02'
    ctl compaction 50000 --physical
    ctl defrag
    "$binary" snapshot restore "$work/snapshot" --data-dir "$work/restored" >/dev/null 2>&1
}

one_member() {
    serve 0 http
    ready "--endpoints=$host:23790"
    common_loads
    load 50 500 range missing --consistency=s --total=20000
    load 20 100 txn-put --total=8000 --txn-ops=4 --val-size=128 --key-space-size=10000
    load 10 40 txn-mixed --total=1500 --rw-ratio=4 --key-space-size=10000 --val-size=256
    load 2 4 range '' --prefix --stream --total=4
    load 10 50 watch-latency --streams=10 --watchers-per-stream=50 --put-total=600 --put-rate=300
    local url=http://$host:23790 curl=(curl --silent --show-error --noproxy '*')
    "${curl[@]}" -d '{"key":"a2V5","value":"dmFsdWU="}' "$url/v3/kv/put?[1-1000]" >/dev/null
    "${curl[@]}" -d '{"key":"AA==","range_end":"AA==","limit":50}' "$url/v3/kv/range?[1-500]" >/dev/null
    "${curl[@]}" "$url/{metrics,readyz}?[1-20]" >/dev/null
    lists
    housekeeping
    ctl user add root:training
    ctl auth enable 2>/dev/null
    connect+=(--user=root:training)
    load 4 20 stm --keys=5000 --txn-wr-percent=100 --total=3000 --val-size=1500
    stop
}

three_members() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=training \
        -addext "subjectAltName=IP:$host" -keyout "$work/key" -out "$work/cert" 2>/dev/null
    local flags=("--cert-file=$work/cert" "--key-file=$work/key" --peer-auto-tls)
    flags+=("--initial-cluster=m1=https://$host:23801,m2=https://$host:23802,m3=https://$host:23803")
    local both=("--endpoints=https://$host:23791,https://$host:23792" "--cacert=$work/cert")
    serve 1 https "${flags[@]}"
    serve 2 https "${flags[@]}"
    ready "${both[@]}"
    # The third member catches up with these.
    load 50 500 put --key-size=16 --key-space-size=50000 --total=30000 --val-size=256
    serve 3 https "${flags[@]}"
    ready "--endpoints=https://$host:23793" "--cacert=$work/cert"
    ready "${both[@]}"
    common_loads
    stop
}

echo "one member"
one_member
echo "three members with TLS"
three_members
