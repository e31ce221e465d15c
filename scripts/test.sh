#!/usr/bin/env bash
# Builds Sternpost and the reference, then runs quick tests: those of FIRST without arguments, and all
# others with `--rest`. Any other arguments go to cargo-nextest, and select among all tests.
set -euo pipefail
cd "$(dirname "$0")/.."

# The tests of the crates, `project`, and short suites of each other black-box group.
readonly FIRST='not (package(=sternpost-conformance) & kind(test))
    | binary(=project)
    | binary(=chart) & test(/^rendering::/)
    | binary(=compat) & test(/^(advisories|differential|etcdctl|gateway|hash|protocol)::/)
    | binary(=faults) & test(/^(crash|mistakes::damage|older_copy)::/)
    | binary(=inspect) & test(/^(audit|limits|reference|undo|usage)::/)
    | binary(=limits) & test(/^(large_revision|memory::lowered|watch_reads|watchers)::/)
    | binary(=migration) & test(/^(database_file|manual|releases|voters_taken_over)::/)
    | binary(=operation) & test(/^(backups|compose|drill|hosts|pid1|service_manager)::/)'
case "$*" in
'') set -- -E "$FIRST" ;;
--rest) set -- -E "not ($FIRST)" ;;
esac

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
