#!/usr/bin/env bash
# step.sh FILE FUNCTION: runs a function of FILE.sh in a host, where any failed command fails it.
# Also has the functions that those files share.
set -Eeuo pipefail
shopt -s inherit_errexit
[ "${container:-}" = testbed ] || { echo "this script runs only in a host of host.sh" >&2 && exit 2; }
# Long enough for a very busy machine.
readonly WAIT_SECS=600
readonly ACKNOWLEDGED=/var/tmp/acknowledged
export ETCDCTL_DIAL_TIMEOUT=20s ETCDCTL_COMMAND_TIMEOUT=20s

# eventually COMMAND...: repeats the command until it succeeds. A function must join its commands
# with &&, because a condition ignores `set -e`.
eventually() {
    local deadline=$((SECONDS + WAIT_SECS)) output
    echo "waiting for: $*"
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $deadline ] || { echo "$output" && return 1; }
        sleep 2
    done
}

# prints PATTERN COMMAND...: the command succeeds, and all of its output matches the glob.
prints() {
    local output
    # shellcheck disable=SC2053
    output=$("${@:2}") && [[ $output == $1 ]] && return
    printf '%s\nexpected: %s\nprinted: %s\n' "${*:2}" "$1" "$output" >&2
    return 1
}

# fails COMMAND...: also redirects its errors, for `prints`.
fails() { ! "$@" 2>&1; }

# image_tag [SUFFIX]: the tag of the next release, or of one of its candidates.
image_tag() {
    scripts/version.sh image "$(scripts/version.sh crate | cut -d- -f1)${1:-}"
}

# has_voters COUNT ETCDCTL...: the cluster has that many members, which all vote.
has_voters() {
    "${@:2}" member list -w json | jq -e "(.members | length) == $1 and all(.members[]; .name and (.isLearner | not))"
}

# Starts a service that writes through the file's function `client`.
start_writer() {
    touch $ACKNOWLEDGED
    systemd-run --quiet --collect --unit writer -E container -E PATH -E KUBECONFIG -E HOME "$0" "$file" write_forever
    await_writes
}

write_forever() {
    local key
    while sleep 0.5; do
        key=/written/$EPOCHREALTIME
        if ETCDCTL_DIAL_TIMEOUT=5s ETCDCTL_COMMAND_TIMEOUT=5s client put "$key" value; then
            echo "$key" >>$ACKNOWLEDGED
        fi
    done
}

await_writes() {
    eventually awk "END { exit NR < $(wc -l <$ACKNOWLEDGED) + 5 }" $ACKNOWLEDGED
}

# has_all_writes ENDPOINT: only a failed read is repeated, not one that lacks a key.
has_all_writes() {
    sort $ACKNOWLEDGED >/var/tmp/expected
    ETCDCTL_ENDPOINTS=$1 eventually read_keys
    prints '' comm -23 /var/tmp/expected /var/tmp/found
    echo "$1 has all $(wc -l </var/tmp/expected) acknowledged writes"
}

read_keys() { client get --prefix /written/ --keys-only | sort >/var/tmp/found; }

report_failure() {
    local frame=0
    [ $BASH_SUBSHELL = 0 ] || return 0
    echo "failed: $1"
    while caller $frame; do frame=$((frame + 1)); done
    echo "--- logs"
    journalctl --no-pager --lines 50 || true
    find /var/log /var/lib/docker/containers \( -path '*/pods/*/etcd/*.log' -o -name '*-json.log' \) -exec tail -vn 30 {} + 2>/dev/null || true
}

file=$1
trap 'report_failure "$BASH_COMMAND"' ERR
cd /share/src
# shellcheck source=/dev/null
. "/testbed/$file.sh"
"${@:2}"
