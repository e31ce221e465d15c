#!/usr/bin/env bash
# Builds the previous release from git, once, and prints the path of its binary. The tests of
# upgrades call this script. An argument selects another commit.
set -euo pipefail
cd "$(dirname "$0")/.."

previous=963efdb6
# `--chart DIR [COMMIT]` only extracts the release's deploy/ into DIR.
if [ "${1:-}" = --chart ]; then
    git archive "${3:-$previous}" deploy | tar -x -C "$2"
    exit
fi

commit=${1:-$previous}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/sternpost/releases
binary=$cache/$commit/sternpost

native_versions() { grep -A1 -E '^name = "(librocksdb-sys|tikv-jemalloc-sys)"' "$1"; }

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
    # Link the libraries that are compiled already, if the release uses the same versions.
    settings=()
    if [ -f .cargo/libraries.toml ] && [ "$(native_versions Cargo.lock)" = "$(native_versions "$work/Cargo.lock")" ]; then
        settings=(--config "$PWD/.cargo/libraries.toml")
    fi
    (cd "$work" && CARGO_INCREMENTAL=0 cargo build "${settings[@]}" --locked --target-dir target -p sternpost-server --bin sternpost >&2)
    mv "$work/target/debug/sternpost" "$binary"
    rm -rf "$work"
fi
echo "$binary"
