#!/usr/bin/env bash
# Builds everything, then runs all suites, two at a time because most of them wait for clocks, disks
# and elections. The suite `robustness`, whose duration is configurable, runs in parallel to them.
# Prints a line for each suite, and the output of suites that fail or hang; these are listed again
# at the end. Also prints the time for building and for testing.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly BESIDE=robustness
# The longest suites start first, so that none of them runs alone at the end. The first of these
# tolerate a busy machine, which matters while three suites run.
readonly FIRST=(differential etcdctl etcdctl_cluster failpoints sim takeover snapshot model cluster leases archive chart tls_matrix)

# The features of `make build`. Others would rebuild everything.
: "${TESTING:?run this with: make test}"
# Time limit for a suite. The longest takes four to eight minutes, depending on the machine.
export LIMIT_SECS=${STERNPOST_SUITE_SECS:-1200}
RESULTS=$(mktemp)
export RESULTS
trap 'rm -f "$RESULTS"' EXIT
# Otherwise the remaining suites would still start.
trap 'pkill -TERM -P $$; exit 143' INT TERM

# Prints the arguments that select each suite that cargo would run.
suites() {
    printf -- '--test %s\n' "${FIRST[@]}"
    # shellcheck disable=SC2086
    cargo test --locked --workspace $TESTING --no-run 2>&1 |
        sed -n 's/^ *Executable tests\/\([a-z_]*\).*/--test \1/p' | sort -u |
        grep -vxFf <(printf -- '--test %s\n' "${FIRST[@]}" $BESIDE)
    printf -- '--lib --bins\n--doc\n'
}

# Runs a suite in its own process group, so that all its processes can be killed if it hangs. Its
# output then shows which tests were still running.
run() {
    local log start=$SECONDS code=0 outcome
    log=$(mktemp)
    set -m
    # Both variables contain several words.
    # shellcheck disable=SC2086
    timeout "$LIMIT_SECS" cargo test --locked --workspace --no-fail-fast $TESTING $1 >"$log" 2>&1 &
    set +m
    # Ctrl-C only reaches the process group of the terminal.
    trap 'kill $!' INT TERM
    wait $! || code=$?
    case $code in
        0) outcome=ok ;;
        124) outcome=HANGS && { kill -KILL -- -$! 2>/dev/null || true; } ;;
        *) outcome=FAILED ;;
    esac
    [ $outcome = ok ] || cat "$log"
    rm "$log"
    printf '%-6s %4d s  %s\n' $outcome $((SECONDS - start)) "$1" | tee -a "$RESULTS"
    [ $outcome = ok ]
}
export -f run

start=$SECONDS
# In parallel, because the last crates use only one core.
make reference &
make build
wait $!
# Otherwise the servers' first writes wait for the files of the build.
sync
built=$SECONDS
run "--test $BESIDE" &
beside=$!
outcome=0
suites | xargs -d '\n' -P 2 -I{} bash -c 'run "$1"' _ {} || outcome=$?
wait $beside || outcome=$?
printf 'build: %d s, tests: %d s, together: %d s\n' $((built - start)) $((SECONDS - built)) $((SECONDS - start))
grep -v '^ok ' "$RESULTS" || true
exit $outcome
