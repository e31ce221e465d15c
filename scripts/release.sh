#!/usr/bin/env bash
# Builds the release binary, optimised by a profile (docs/adr/0023): an instrumented server runs the
# loads of scripts/train.sh, then the Rust code is compiled again.
#
# Two quicker builds are for trials: PGO=0 uses no profile, and PGO=reuse uses the last one.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:?run this with: make release}" "${STERNPOST_LIBRARIES:?}"

host=$(rustc --print host-tuple)
work=$CARGO_TARGET_DIR/pgo
profile=$work/sternpost.profdata
# With an explicit target, the flags don't apply to build scripts, so both builds share them.
built=$CARGO_TARGET_DIR/$host/dist/sternpost
# Unlike the build script, this marks uncommitted changes.
STERNPOST_GIT_SHA=$(scripts/version.sh commit)
export STERNPOST_GIT_SHA

fail() {
    echo "$1" >&2
    exit 1
}

# Prints the path of an llvm-profdata that reads the profiles of rustc's own LLVM.
find_profdata() {
    local llvm own
    llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    own=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
    command -v "$own" || command -v "llvm-profdata-$llvm" ||
        { rustup component add llvm-tools >&2 && echo "$own"; }
}

# server RUSTFLAGS [FLAG...]: the rustflags are the items of a TOML array, and apply to all crates.
# The further flags apply to the last crate only.
server() {
    # Huge pages make rustc faster.
    MALLOC_CONF=thp:always cargo rustc --locked --profile dist -p sternpost-server --bin sternpost \
        --target "$host" --config "target.$host.rustflags=[$1]" -- "${@:2}"
}

instrument() {
    local whole
    # The instrumentation keeps unused functions, which refer to all parts of RocksDB.
    whole=$(WHOLE=1 scripts/libraries.sh)
    [ -z "$whole" ] || local -x ROCKSDB_LIB_DIR=$whole
    # The C libraries aren't profiled, so optimising them would only cost time.
    CFLAGS=-O0 server "'-Cprofile-generate'" --cfg sternpost_training
}

record_profile() {
    local profdata raw
    profdata=$(find_profdata) || fail "llvm-profdata is missing: install it for rustc's LLVM version, or build with PGO=0"
    command -v go >/dev/null || fail "Go is missing, which builds the load generator: install it, or build with PGO=0"
    (cd conformance/reference && go build -o bin/ tool)
    echo "building an instrumented server (PGO=0 builds without a profile, in half the time)"
    instrument
    [[ $profile -nt $built && $profile -nt scripts/train.sh ]] && return
    echo "recording a profile"
    rm -rf "$work/raw"
    LLVM_PROFILE_FILE=$work/raw/%p.profraw scripts/train.sh "$built"
    for raw in "$work"/raw/*.profraw; do
        [ -s "$raw" ] || fail "a server ended without writing its profile: see \`instrument\` in scripts/release.sh"
    done
    "$profdata" merge -o "$profile" "$work"/raw/*.profraw
}

mkdir -p "$work"
if [ "${PGO:-}" = 0 ]; then
    exec cargo build --locked --profile dist -p sternpost-server
fi
[ -z "${RUSTFLAGS+set}" ] || fail "RUSTFLAGS would replace the flags for the profile: unset it, or build with PGO=0"
[[ ${PGO:-} == reuse && -f $profile ]] || record_profile
echo "building the optimised server"
server "'-Cprofile-use=$profile'"
# Replaces the file instead of writing to it: it is a link to cargo's plain build.
install -D "$built" "$CARGO_TARGET_DIR/dist/sternpost"
echo "built $CARGO_TARGET_DIR/dist/sternpost"
