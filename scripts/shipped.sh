#!/usr/bin/env bash
# shipped.sh BINARY DIRECTORY: packs a server as archive and as package, and checks that both
# contain the same program. It leaves that program in DIRECTORY/bin, for the tests.
set -euo pipefail
usage="usage: scripts/shipped.sh BINARY DIRECTORY"
binary=$(realpath "${1:?$usage}") directory=$(realpath -m "${2:?$usage}")
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

PORTABLE=0 scripts/dist.sh "$binary" "$work"
DPKG_DEB_COMPRESSOR_TYPE=none scripts/deb.sh "$binary" "$work"
mkdir -p "$directory"
tar --extract --file "$work"/*.tar.gz --directory "$directory" --strip-components=1
dpkg-deb --extract "$work"/*.deb "$work"
cmp "$directory/bin/sternpost" "$work/usr/bin/sternpost"
