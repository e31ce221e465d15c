#!/usr/bin/env bash
# Runs `cargo nextest run` on the workspace with the given arguments. Then lists the tests that
# skipped something or repeated an attempt, which nextest shows as passed, and prints counts.
set -euo pipefail
cd "$(dirname "$0")/.."

# Not the latest release: this one comes compiled from conda-forge, which saves a long build.
readonly VERSION=0.9.132
command -v cargo-nextest >/dev/null || scripts/conda.sh cargo-nextest=$VERSION cargo-nextest
export PATH=$PWD/conformance/reference/bin:$PATH
command -v cargo-nextest >/dev/null ||
    cargo install --locked --debug --no-track --root conformance/reference cargo-nextest@$VERSION

# Most tests wait for clocks, disks and elections. With more than 16, the disk is the limit.
threads=$(($(nproc) * 3))
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((threads < 16 ? threads : 16))}
# The tests need a disk for their data, and Debian 13 and Fedora keep /tmp in memory.
if [[ -z ${TMPDIR:-} && $(stat --file-system --format=%T /tmp) == tmpfs ]]; then
    export TMPDIR=/var/tmp
fi
# A login shell allows only 1024 open files.
ulimit -Sn hard
results=$PWD/target/nextest/${NEXTEST_PROFILE:-default}
report=$results/junit.xml
export STERNPOST_NOTES=$results/notes.txt
mkdir -p "$results" && rm -f "$report" && : >"$STERNPOST_NOTES"

code=0
# The packages and features of `make build`. Others would compile the crates again.
cargo nextest run --locked --workspace --features sternpost-server/testing "$@" || code=$?
[ -f "$report" ] || { echo "No test has run." >&2; exit 1; }

count() { sed -n "s/^<testsuites.* $1=\"\([0-9]*\)\".*/\1/p" "$report"; }
notes() { sed -n "/^$1 /p" "$STERNPOST_NOTES"; }
notes SKIPPED | sort -u
notes REPEATED
skipped=$(notes SKIPPED | cut -d ' ' -f 2 | sort -u | wc -l)
failed=$(($(count failures) + $(count errors)))
echo "tests: $SECONDS s, $(($(count tests) - failed - skipped)) passed, $failed failed, $skipped skipped, $(notes REPEATED | wc -l) repeats"
exit $code
