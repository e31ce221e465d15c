#!/usr/bin/env bash
# Changes one expression or function after another in the code of the storage, the raft log, the
# bbolt files and authentication, and runs the tests of its crate. A change that no test detects
# is a gap in the tests.
#
# There are thousands of changes, so a run takes one of many shards: `make mutants` the first one,
# about an hour, `make mutants SHARD=7/50` another. The changes of a shard are spread over all files.
# The run fails if a change survives that conformance/planted/accepted.tsv doesn't list.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:?run this with: make mutants}"
readonly VERSION=27.1.0

if [[ $(cargo mutants --version 2>/dev/null) != *" $VERSION" ]]; then
    cargo install cargo-mutants --locked --version "$VERSION"
fi
export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/mutants
mkdir -p "$CARGO_TARGET_DIR"
# Fewer random cases for each change, since there are so many runs.
export PROPTEST_CASES=${PROPTEST_CASES:-30}
# Lets the test programs accept --fail-fast, without affecting the compiler.
host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
export "CARGO_TARGET_${host}_RUNNER=env RUSTC_BOOTSTRAP=1"

options=(--shard "${SHARD:-0/50}" --sharding round-robin "$@")
outcome=0

# Prints the survivors that are not accepted, and fails if there are any. Input: FILE:LINE:COLUMN: CHANGE
unexplained() {
    awk -F '\t' 'NR == FNR { accepted[$1 "\t" $2]; next }
        { key = $0; sub(/:[0-9]+:[0-9]+: /, "\t", key) }
        !(key in accepted) { print "needs a test or a reason: " $0; found = 1 }
        END { exit found }' conformance/planted/accepted.tsv -
}

# part NAME DIRECTORY TEST_TARGET...: skipped if PARTS is set and lacks the name.
part() {
    local name=$1 dir=$2 targets=("${@:3}")
    [[ " ${PARTS:-$name} " == *" $name "* ]] || return 0
    local code=0
    cargo mutants "${options[@]}" --file "$dir/**/*.rs" --output "$CARGO_TARGET_DIR/$name" \
        "${targets[@]/#/--cargo-arg=}" -- -- -Zunstable-options --fail-fast || code=$?
    # 2 means that changes survived, 3 that tests hung. A hanging test has detected its change.
    [[ $code == [023] ]] || exit $code
    unexplained <"$CARGO_TARGET_DIR/$name/mutants.out/missed.txt" || outcome=1
}
part storage storage/src --lib --test=golden --test=model
part log raft/src/wal --lib --test=wal
part auth crates/auth/src --lib
part bolt crates/bolt/src --lib
exit $outcome
