#!/usr/bin/env bash
# Builds the previous release from git, once, and prints the path of its binary. The tests of
# upgrades call this script.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=afb52450
# `--chart DIR` only extracts the release's deploy/ into DIR.
if [ "${1:-}" = --chart ]; then
    git archive "$commit" deploy | tar -x -C "$2"
    exit
fi

cache=${XDG_CACHE_HOME:-$HOME/.cache}/sternpost/releases
binary=$cache/$commit/sternpost

# shared CRATE VARIABLES: prints our settings for a library that is compiled already, if the release
# uses the same version of it.
shared() {
    local ours theirs
    ours=$(grep -A1 "^name = \"$1\"" Cargo.lock) theirs=$(grep -A1 "^name = \"$1\"" "$work/Cargo.lock")
    if [[ -f .cargo/libraries.toml && $ours == "$theirs" ]]; then grep "^$2" .cargo/libraries.toml; fi
}

# Several tests may ask at once.
mkdir -p "$cache"
exec 9<"$cache"
flock 9
if [ ! -x "$binary" ]; then
    if ! git cat-file -e "$commit^{commit}"; then
        echo "commit $commit is missing: run 'git fetch --unshallow', or set STERNPOST_PREVIOUS_BIN" >&2
        exit 1
    fi
    work=$cache/$commit/source
    mkdir -p "$work"
    git archive "$commit" | tar -x -C "$work"
    cp rust-toolchain.toml "$work/"
    { echo '[env]' && shared librocksdb-sys ROCKSDB_ && shared tikv-jemalloc-sys JEMALLOC_; } >"$work/libraries.toml"
    (cd "$work" && CARGO_INCREMENTAL=0 cargo build --config libraries.toml --locked --target-dir target -p sternpost-server --bin sternpost >&2)
    mv "$work/target/debug/sternpost" "$binary"
    rm -rf "$work"
fi
echo "$binary"
