#!/usr/bin/env bash
# Builds Sternpost and the reference, then runs the tests. Arguments go to cargo-nextest.
set -euo pipefail
cd "$(dirname "$0")/.."

# Not in the parallel part, because only one package manager can run at a time.
scripts/deps.sh test
# In parallel, because the last crates use only one core. By default, the job would ignore Ctrl-C.
(trap - INT && make reference) &
make build
wait $!
# Otherwise the servers' first writes wait for the files of the build.
sync
echo "build: $SECONDS s"
exec scripts/nextest.sh "$@"
