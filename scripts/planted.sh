#!/usr/bin/env bash
# Plants every bug of conformance/planted and checks that the test named in its header detects it:
# `scripts/planted.sh` for all, `scripts/planted.sh NAME...` for some.
#
# `--weekly` takes this week's quarter of the bugs, so that each has its turn every 28 days, and runs
# only the first test of each. With `--build` as the first argument, no test runs.
#
# All patches are applied to one copy of the sources, which is built once. A process has the bug
# that the environment variable STERNPOST_MUTANT names.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
# The target directory of the Makefile. With another one, RocksDB would be built again.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/sternpost/target}
export STERNPOST_REFERENCE_BIN=${STERNPOST_REFERENCE_BIN:-$root/conformance/reference/bin}
# Outside of all other workspaces, whose cargo settings would apply to the copy. Always the same
# directory, so that a second run builds less.
work=${XDG_CACHE_HOME:-$HOME/.cache}/sternpost/planted
patches=$root/conformance/planted
logs=$work/logs
readonly SHARES=4 WEEK=$(($(date +%s) / (7 * 86400)))
only_build='' weekly=''
[[ ${1:-} != --build ]] || { only_build=yes && shift; }
[[ ${1:-} != --weekly ]] || { weekly=yes && shift; }
export STERNPOST_BIN=$work/sternpost

# The copy is one level deeper than the original: cargo identifies crates by their path in the
# workspace, and must not confuse those of the copy with the original ones.
copy() {
    mkdir -p "$work/next"
    git -C "$root" ls-files -z | (cd "$root" && tar --null --ignore-failed-read -T - -cf - 2>/dev/null) | tar -C "$work/next" -xf -
    # Not in git: the path of the compiled RocksDB, if this machine has one.
    if [[ -f $root/.cargo/libraries.toml ]]; then cp -p "$root/.cargo/libraries.toml" "$work/next/.cargo/"; fi
    git -C "$work/next" init -q
    for patch in "$patches"/*.patch; do
        git -C "$work/next" apply "$patch"
    done
    rm -rf "$work/next/.git" "$work/.cargo"
    mv "$work/next/.cargo" "$work/next/rust-toolchain.toml" "$work/next/Cargo.lock" "$work"
    sed -E '/^(default-)?members/s/"([a-z/*]+)"/"mutated\/\1"/g; s/path = "/path = "mutated\//' "$work/next/Cargo.toml" >"$work/Cargo.toml"
    rm "$work/next/Cargo.toml"
    # Unchanged files keep their modification time, so that they are not built again.
    (cd "$work/next" && find . -type f) | while read -r file; do
        if cmp -s "$work/next/$file" "$work/mutated/$file"; then
            touch -r "$work/mutated/$file" "$work/next/$file"
        else
            touch "$work/next/$file"
        fi
    done
    rm -rf "$work/mutated"
    mv "$work/next" "$work/mutated"
}

build() {
    server "$work"
    cp "$CARGO_TARGET_DIR/debug/sternpost" "$STERNPOST_BIN.next"
    mv "$STERNPOST_BIN.next" "$STERNPOST_BIN"
    # The black-box suites run from the original sources. This also restores the original server in
    # the target directory.
    server "$root"
    local command
    while read -r command; do
        (cd "$(place "$command")" && bash -c "$command --no-run")
    done < <(commands)
}

# Builds the server from the sources in a directory, like the Makefile.
server() {
    (cd "$1" && cargo build --locked --workspace --bin sternpost --features sternpost-server/testing)
}

# The test commands of the selected patches, without duplicates.
commands() {
    local patch
    for patch in "${selected[@]}"; do caught_by "$patch"; done | sed 's/^[^:]*: //' | as_built | sort -u
}

# The tests of a patch, each as `KIND: COMMAND`.
caught_by() {
    sed -n "/^Caught-by: /{ s///p; ${weekly:+q} }" "$1"
}

# Makes test commands select the same packages and features as `make build`. With others, cargo would
# compile the libraries again.
as_built() {
    sed -E 's/ -p sternpost-conformance/ --workspace/; s/cargo test --locked/& --features sternpost-server\/testing/'
}

# The directory to run a test in: the original for black-box suites, otherwise the copy.
place() {
    local test
    test=$root/conformance/tests/$(sed -nE 's/.* --test ([a-z_]+).*/\1/p' <<<"$1")
    if [[ -f $test/main.rs ]]; then echo "$root"; else echo "$work"; fi
}

# run LOG COMMAND
run() {
    (cd "$(place "$2")" && timeout 1200 bash -c "$2") >"$logs/$1.log" 2>&1
}

# Whether one of the tests that the command selects has failed. A failed build, a timeout and a crash
# of the test process don't count.
caught() {
    grep -qE '^test .*(result:|\.\.\.) FAILED' "$1"
}

# The first operation with a difference, or the first failed test and its reason.
found() {
    grep -m1 -oE '^seed [0-9]+ operation [0-9]+ .*:$' "$1" && return
    grep -m1 -oE '^test [^ ]+ \.\.\. FAILED' "$1" | tr '\n' ' '
    grep -m1 -A1 ' panicked at ' "$1" | sed 's/.* panicked at //' | tr '\n' ' ' | cut -c -200
}

mkdir -p "$work"
rm -rf "$logs" "$work/next"
mkdir -p "$logs"

selected=()
for patch in "$patches"/*.patch; do
    name=$(sed -n 's/^Mutant: //p' "$patch")
    [[ -n $name ]] || continue
    # The share depends on the name alone, so that a new patch doesn't move the others.
    share=$(($(cksum <<<"$name" | cut -d ' ' -f 1) % SHARES))
    [[ -z $weekly ]] || ((share == WEEK % SHARES)) || continue
    if (($# == 0)) || [[ " $* " == *" $name "* ]]; then
        selected+=("$patch")
    fi
done

# attempt NAME RUNG COMMAND: runs a test with a bug, or with none, and reports whether the result is
# as expected.
attempt() {
    local name=$1 rung=$2 log=$1-${2// /-} start=$SECONDS verdict found=$3
    if [[ $name == none ]]; then
        log=$name-$(md5sum <<<"$3" | head -c 8)
        if run "$log" "$3"; then verdict=passes; else verdict=FAILS; fi
    elif STERNPOST_MUTANT=$name run "$log" "$3" || ! caught "$logs/$log.log"; then
        verdict=NO found=$logs/$log.log
    else
        verdict=yes found=$(found "$logs/$log.log")
    fi
    [[ $verdict != NO ]] || echo "not caught: $found, repeat with: scripts/planted.sh $name" >>"$logs/failures"
    [[ $verdict != FAILS ]] || echo "fails without a bug: $logs/$log.log, repeat with: $3" >>"$logs/failures"
    printf '%-40s %-16s %-10s %8s  %s\n' "$name" "$rung" "$verdict" $((SECONDS - start)) "$found"
    [[ $verdict == passes || $verdict == yes ]]
}

# Prints a line for each attempt. Without a bug, every test must pass.
attempts() {
    commands | sed 's/^/none\t-\t/'
    local patch
    for patch in "${selected[@]}"; do
        local name rung command
        name=$(sed -n 's/^Mutant: //p' "$patch")
        caught_by "$patch" | while IFS= read -r command; do
            rung=${command%%: *}
            printf '%s\t%s\t%s\n' "$name" "$rung" "$(as_built <<<"${command#*: }")"
        done
    done
}

copy
build
[[ -z $only_build ]] || exit 0

printf '%-40s %-16s %-10s %8s  %s\n' mutant rung caught seconds where
export root work logs
export -f attempt run place caught found
# Two at a time, because most tests wait more than they compute.
attempts | xargs -d '\n' -P 2 -I{} bash -c 'IFS=$'"'\\t'"' read -r name rung command <<<"$1"; attempt "$name" "$rung" "$command"' _ {} || {
    cat "$logs/failures"
    exit 1
}
