#!/usr/bin/env bash
# smoke.sh PROGRAM [OTHER]: checks that an installed `sternpost` names its commit, serves the
# README's commands, and keeps its data after kill -9. It runs outside the sources.
#
# OTHER is a second build, such as one for another architecture. Then each of the two must also open
# the other's data directory and snapshot, and they must form a cluster.
set -euo pipefail
program=$(realpath "${1:?usage: scripts/smoke.sh PROGRAM [OTHER]}") other=${2:+$(realpath "$2")}
PATH=${STERNPOST_REFERENCE_BIN:-$(realpath "$(dirname "$0")/../conformance/reference")/bin}:$PATH
# A loopback address that no other server is likely to use.
host=127.$((RANDOM % 200 + 10)).$((RANDOM % 250)).$((RANDOM % 250 + 1))
work=$(mktemp -d)
trap 'stop KILL; rm -rf "$work"' EXIT
cd "$work"
touch log
# Long enough for an unoptimised server in an emulator.
readonly WAIT_SECS=180

fail() {
    tail --lines=20 log >&2 || true
    echo "FAILED: $1" >&2
    exit 1
}

# expect PATTERN COMMAND...: the command must succeed, and its output must match.
expect() {
    local output
    output=$("${@:2}" 2>&1) || fail "${*:2}: $output"
    [[ $output =~ $1 ]] || fail "${*:2} printed \"$output\" instead of \"$1\""
}

eventually() {
    local deadline=$((SECONDS + WAIT_SECS))
    until "$@" >/dev/null 2>&1; do
        [[ $SECONDS -lt $deadline && -n $(jobs -pr) ]] || fail "$* never succeeded"
        sleep 0.2
    done
}

ctl() {
    etcdctl "--endpoints=$host:2379${member:-1}" "--command-timeout=${WAIT_SECS}s" "--dial-timeout=${WAIT_SECS}s" "$@"
}

http() {
    curl --silent --show-error --fail --noproxy '*' --max-time $WAIT_SECS "http://$host:2379${member:-1}$1" "${@:2}"
}

# start PROGRAM DIRECTORY FLAG...: `member` selects the ports, as it does for `ctl` and `http`.
start() {
    local url=http://$host:2379${member:-1}
    "$1" --data-dir "$2" --listen-client-urls "$url" --advertise-client-urls "$url" "${@:3}" 2>>log &
}

# serve PROGRAM DIRECTORY: starts a single member.
serve() {
    start "$@" "--listen-peer-urls=http://$host:23801"
    eventually http /readyz
}

stop() {
    # shellcheck disable=SC2046 # one word for each process
    kill "-$1" $(jobs -p) || true
    wait
} 2>/dev/null

# Prints a checksum of the keys with their revisions, the hash of their history, and the leases.
content() {
    ctl get '' --prefix -w fields | grep -vE '^"(ClusterID|MemberID|RaftTerm)"' | cksum &&
        ctl endpoint hashkv | cut -d, -f2- &&
        ctl lease list | sort
}

# write PREFIX: C's `char` is signed on x86-64 only, so the keys have bytes above 127.
write() {
    local lease
    lease=$(ctl lease grant 86400 | cut -d' ' -f2)
    expect OK ctl put "$1/leased" value "--lease=$lease"
    head -c 200000 /dev/urandom | expect OK ctl put "$1/"$'\xff\x80'
    { echo && seq -f "put $1/ü%g value" 100 && echo && echo; } | expect SUCCESS ctl txn
    expect '^11$' ctl del --prefix "$1/ü2"
}

readme_commands() {
    expect 'Git SHA: [0-9a-f]{7}' "$program" --version
    "$program" --version
    expect --data-dir "$program" --help
    expect snapshot "$program" help
    serve "$program" readme
    expect OK ctl put /config/color green
    expect green ctl get /config/color
    etcdctl "--endpoints=$host:23791" "--dial-timeout=${WAIT_SECS}s" watch --prefix /config --rev=1 >events &
    eventually grep green events
    expect OK ctl put /config/color blue
    eventually grep blue events
    expect granted ctl lease grant 60
    expect 'compacted revision 2' ctl compaction 2 --physical
    expect Finished ctl defrag
    expect true ctl endpoint status -w table
    expect '"health":"true"' http /health
    expect '"count":"1"' http /v3/kv/range -d '{"key":"AA==","range_end":"AA=="}'
    expect 'sternpost_build_info.version="[^"]*[+][0-9a-f]{7}' http /metrics
    stop KILL
    serve "$program" readme
    expect blue ctl get /config/color
    stop TERM
    echo "ok: the README's commands, and a restart after kill -9"
}

# exchange_files WRITER READER
exchange_files() {
    local written directory
    rm -rf data restored
    serve "$1" data
    # The first keys end up in RocksDB's tables, the others only in the raft log.
    write /tables
    expect Finished ctl defrag
    write /log
    written=$(content)
    expect saved ctl snapshot save snapshot.db
    stop KILL
    expect '' "$2" snapshot restore snapshot.db --data-dir restored
    for directory in data restored; do
        serve "$2" $directory
        expect "^$written$" content
        expect value ctl get /tables/ü77
        write /more
        stop TERM
    done
    echo "ok: $2 opens the data directory and the snapshot of $1"
}

mixed_cluster() {
    local member programs=('' "$program" "$other") written
    for member in 1 2; do
        start "${programs[member]}" "m$member" "--name=m$member" --peer-auto-tls \
            --heartbeat-interval=500 --election-timeout=5000 \
            {--listen-peer-urls,--initial-advertise-peer-urls}"=https://$host:2380$member" \
            "--initial-cluster=m1=https://$host:23801,m2=https://$host:23802"
    done
    for member in 1 2; do
        eventually http /readyz
        write "/m$member"
    done
    written=$(member=1 content)
    member=2 expect "^$written$" content
    stop KILL
    echo "ok: a cluster of both builds replicates over TLS"
}

readme_commands
if [ -n "$other" ]; then
    exchange_files "$program" "$other"
    exchange_files "$other" "$program"
    mixed_cluster
fi
