#!/usr/bin/env bash
# Installs Prometheus and promtool for the tests. They are extracted from Debian's packages, which
# needs no root and starts no service. Without these packages, the tests skip them.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference"

has() { PATH=bin:$PATH command -v "$1" >/dev/null; }
has prometheus && has promtool && exit 0
has apt-get && has dpkg-deb || exit 0
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
options=(-qq)

extract() {
    (cd "$dir" && apt-get "${options[@]}" download "$1") && dpkg-deb -x "$dir/$1"_*.deb "$dir"
}

# From Debian 13 on, promtool has its own package.
download() {
    extract prometheus && { [ -x "$dir/usr/bin/promtool" ] || extract promtool; }
}

# The system's lists may be empty or outdated, and only root can update them.
use_own_lists() {
    mkdir -p "$dir/lists/partial"
    options+=(-o "Dir::State::Lists=$dir/lists" -o "Dir::Cache=$dir")
    # One unreachable source is an error, but the others may have the packages.
    apt-get "${options[@]}" update || true
}

if ! { download || { use_own_lists && download; }; } >"$dir/log" 2>&1; then
    echo "Prometheus could not be downloaded, so its rules and queries will not be tested: $(tail -n 1 "$dir/log")"
    exit 0
fi
mkdir -p bin
for program in promtool prometheus; do
    # An interrupted copy must not look like an installed program.
    mv "$dir/usr/bin/$program" "bin/$program.new"
    mv "bin/$program.new" "bin/$program"
done
