#!/usr/bin/env bash
# layout.sh BINARY DIRECTORY: writes DIRECTORY/sternpost, a copy of the server in which the code that
# the loads of scripts/train.sh execute is packed together (docs/adr/0023).
#
# BINARY must be linked with --emit-relocs. BOLT is the name of LLVM's post-link optimiser.
set -euo pipefail
usage="usage: BOLT=llvm-bolt-22 scripts/layout.sh BINARY DIRECTORY"
binary=$(realpath "${1:?$usage}") work=$(realpath -m "${2:?$usage}")
: "${BOLT:?$usage}"
cd "$(dirname "$0")/.."

# Rewrites only Rust and C++ functions. The C libraries contain hand-written assembly with data
# between the instructions, and variants for processors on which the result is never tested.
rewrite() {
    "$BOLT" "$binary" '--funcs=_Z.*,_R.*' "$@" >"$work/log" 2>&1 || { tail "$work/log" >&2 && return 1; }
}

record_profile() {
    rewrite -o "$work/instrumented" --instrument \
        "--instrumentation-file=$work/raw/profile" --instrumentation-file-append-pid
    # As in release.sh: the server writes its profile only if it exits normally after SIGTERM.
    cc -x c -shared -o "$work/kill.so" - <<<'int kill(void) { return 0; }'
    printf '#!/usr/bin/env bash\nLD_PRELOAD=%q exec %q "$@"\n' "$work/kill.so" "$work/instrumented" >"$work/server"
    chmod +x "$work/server"
    scripts/train.sh "$work/server"
    "${BOLT/llvm-bolt/merge-fdata}" -q -o "$work/profile" "$work"/raw/*.fdata
}

# BOLT needs a program header for the new code. With --use-gnu-stack it takes GNU_STACK; otherwise it
# moves the table of headers, and GNU strip would then corrupt the binary. But without GNU_STACK, the
# stacks of threads are executable. So this turns the header NOTE, which is optional, into GNU_STACK.
restore_stack_header() {
    local headers table index
    headers=$(readelf --wide --program-headers "$1")
    table=$(sed -n 's/.*starting at offset //p' <<<"$headers")
    index=$(awk '$2 ~ /^0x/ { if ($1 == "NOTE") { print count; exit } count++ }' <<<"$headers")
    # A header has 56 bytes: the type, the flags (read and write), and six fields that are zero.
    { printf '\x51\xe5\x74\x64\x06\0\0\0' && head -c 48 /dev/zero; } |
        dd "of=$1" bs=1 "seek=$((table + 56 * ${index:?$1 has no header NOTE}))" conv=notrunc status=none
    [[ $(readelf --wide --program-headers "$1") =~ GNU_STACK[\ 0x]+RW\  ]]
}

rm -rf "$work/raw"
mkdir -p "$work/raw"
record_profile
rewrite -o "$work/rewritten" "--data=$work/profile" --reorder-blocks=ext-tsp --reorder-functions=cdsort \
    --split-functions --split-all-cold --split-eh --use-gnu-stack
restore_stack_header "$work/rewritten"
"$work/rewritten" --version >/dev/null
mv "$work/rewritten" "$work/sternpost"
rm -r "$work/raw" "$work/instrumented"
