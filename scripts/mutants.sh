#!/usr/bin/env bash
# Changes one expression or function after another in the code of the storage, the raft log, the
# bbolt files and authentication, and runs the tests of its crate. A change that no test detects
# is a gap in the tests.
#
# There are thousands of changes, so a run takes one of many shards: `make mutants` the first one,
# about an hour, `make mutants SHARD=7/30` another. The changes of a shard are spread over all files.
# Changes without any effect are excluded in .cargo/mutants.toml, each with the reason.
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
export STERNPOST_CASES=${STERNPOST_CASES:-30} PROPTEST_CASES=${PROPTEST_CASES:-30}
# Lets the test programs accept --fail-fast, without affecting the compiler.
host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
export "CARGO_TARGET_${host}_RUNNER=env RUSTC_BOOTSTRAP=1"

options=(--shard "${SHARD:-0/30}" --sharding round-robin "$@")
outcome=0
# part NAME DIRECTORY TEST_TARGET...: skipped if PARTS is set and lacks the name.
part() {
    local name=$1 dir=$2 targets=("${@:3}")
    [[ " ${PARTS:-$name} " == *" $name "* ]] || return 0
    cargo mutants "${options[@]}" --file "$dir/**/*.rs" --output "$CARGO_TARGET_DIR/$name" \
        "${targets[@]/#/--cargo-arg=}" -- -- -Zunstable-options --fail-fast || outcome=$?
}
part storage crates/storage/src --lib --test=golden --test=model
part log crates/raft/src/wal --lib --test=wal --test=log_store
part auth crates/auth/src --lib
part bolt crates/bolt/src --lib
exit $outcome
