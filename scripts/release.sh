#!/usr/bin/env bash
# Builds the release binary. With LLVM's tools it is optimised by a profile (docs/adr/0023): an
# instrumented server runs the loads of scripts/train.sh, then the Rust code and RocksDB are compiled
# again, and scripts/layout.sh rearranges the result. Without the tools, or with PGO=0, it is a plain
# build, which takes a third of the time.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:?run this with: make release}" "${STERNPOST_LIBRARIES:?}"

host=$(rustc --print host-tuple)
# The tools must read the profiles of rustc's own LLVM.
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
tools=$STERNPOST_LIBRARIES/llvm-$llvm
export PATH=$PATH:$tools/bin
work=$CARGO_TARGET_DIR/pgo
profile=$work/sternpost.profdata
export BOLT=llvm-bolt-$llvm

plain() {
    echo "building without profile-guided optimisation: $1"
    exec cargo build --locked --release -p sternpost-server
}

has_tools() {
    command -v "llvm-profdata-$llvm" >/dev/null && command -v "clang++-$llvm" >/dev/null
}

install_tools() {
    command -v micromamba >/dev/null || return 1
    echo "installing LLVM $llvm from conda-forge in $tools"
    micromamba create -y -q -p "$tools" -c conda-forge "llvm-tools=$llvm" "clangxx=$llvm" >/dev/null
}

# rocksdb NAME FLAG...: uses the system's headers, as the binary runs with the system's libraries.
rocksdb() {
    CXX=clang++-$llvm scripts/libraries.sh "$work/$1/rocksdb" --no-default-config \
        --target=x86_64-linux-gnu --sysroot=/ --gcc-toolchain=/usr "${@:2}"
}

# server NAME RUSTFLAGS [FLAG...]: the rustflags are the items of a TOML array, and apply to all
# crates except build scripts. The further flags apply to the last crate only.
server() {
    ROCKSDB_LIB_DIR=$work/$1/rocksdb cargo rustc --locked --release -p sternpost-server --bin sternpost \
        --target "$host" --target-dir "$work/$1" --config "target.$host.rustflags=[$2]" -- "${@:3}"
}

instrument() {
    [ "$work/instrumented/rocksdb/librocksdb.a" -nt scripts/libraries.sh ] || rocksdb instrumented -fprofile-generate
    # After SIGTERM the server ends by that signal, which would not write the profile. If `kill` has
    # no effect, it exits normally.
    cc -x c -c -o "$work/kill.o" - <<<'int kill(void) { return 0; }'
    # The instrumentation keeps unused functions of RocksDB, which refer to parts that aren't compiled.
    server instrumented "'-Cprofile-generate', '-Clink-arg=$work/kill.o'" \
        -Clink-arg=-Wl,--unresolved-symbols=ignore-all,-z,lazy
}

train() {
    (cd conformance/reference && go build -o bin/ tool)
    rm -rf "$work/raw"
    LLVM_PROFILE_FILE=$work/raw/%m.profraw scripts/train.sh "$1"
    "llvm-profdata-$llvm" merge -o "$profile" "$work"/raw/*.profraw
}

optimise() {
    [ "$work/optimised/rocksdb/librocksdb.a" -nt "$profile" ] || rocksdb optimised "-fprofile-use=$profile"
    # scripts/layout.sh needs the relocations.
    server optimised "'-Cprofile-use=$profile'" -Clink-arg=-Wl,--emit-relocs
}

has_bolt() {
    command -v "$BOLT" >/dev/null || scripts/deps.sh layout "$llvm"
    command -v "$BOLT" >/dev/null
}

[ "${PGO:-1}" != 0 ] || plain "PGO=0"
[ -f .cargo/libraries.toml ] || plain "it needs Linux on x86-64"
has_tools || install_tools || plain "it needs llvm-profdata-$llvm and clang++-$llvm, or micromamba to install them"

echo "step 1 of 4: building an instrumented server (PGO=0 builds without a profile, in one step)"
instrument
instrumented=$work/instrumented/$host/release/sternpost
echo "step 2 of 4: recording a profile"
[[ $profile -nt $instrumented && $profile -nt scripts/train.sh ]] || train "$instrumented"
echo "step 3 of 4: building the optimised server"
optimise
built=$work/optimised/$host/release/sternpost
if has_bolt; then
    echo "step 4 of 4: recording a second profile, and rearranging the code by it"
    rearranged=$work/layout/sternpost
    [[ $rearranged -nt $built && $rearranged -nt scripts/layout.sh ]] || scripts/layout.sh "$built" "$work/layout"
    built=$rearranged
else
    echo "skipping step 4 of 4, which rearranges the code: it needs $BOLT (Debian: bolt-$llvm and libbolt-$llvm-dev)"
fi
# Replaces the file instead of writing to it: it is a link to cargo's plain build.
install -D "$built" "$CARGO_TARGET_DIR/release/sternpost"
echo "built $CARGO_TARGET_DIR/release/sternpost"
