#!/usr/bin/env bash
# arm64.sh BINARY: tests the arm64 port on an x86-64 machine. It cross-compiles an unoptimised
# server and packs it. Then it runs the smoke suite on the packed server under qemu-user, and
# exchanges data with BINARY, a server for x86-64.
set -euo pipefail
native=$(realpath "${1:?usage: scripts/arm64.sh BINARY}")
cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:?run this with: make arm64}" "${STERNPOST_LIBRARIES:?}"

readonly TARGET=aarch64-unknown-linux-gnu SYSROOT=/usr/aarch64-linux-gnu
work=$CARGO_TARGET_DIR/arm64

fail() {
    echo "$1" >&2
    exit 1
}

build() (
    libraries=$(CROSS_ARCH=aarch64 scripts/libraries.sh)
    export ROCKSDB_LIB_DIR=$libraries ROCKSDB_STATIC=1 JEMALLOC_OVERRIDE=$libraries/libjemalloc.a
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export BINDGEN_EXTRA_CLANG_ARGS=--sysroot=$SYSROOT
    RUSTFLAGS='-Copt-level=0 -Cdebuginfo=0' CFLAGS=-O0 CARGO_INCREMENTAL=0 \
        cargo build --locked -p sternpost-server --target $TARGET --target-dir "$work"
)

for program in aarch64-linux-gnu-g++ qemu-aarch64; do
    command -v $program >/dev/null || fail "$program is missing: install the packages g++-aarch64-linux-gnu and qemu-user"
done
[ -d "$(rustc --print target-libdir --target $TARGET)" ] || rustup target add $TARGET
build
scripts/shipped.sh "$work/$TARGET/debug/sternpost" "$work/shipped"

printf '#!/usr/bin/env bash\nexec qemu-aarch64 -L %q %q "$@"\n' $SYSROOT "$work/shipped/bin/sternpost" >"$work/sternpost"
chmod +x "$work/sternpost"
scripts/smoke.sh "$work/sternpost" "$native"
