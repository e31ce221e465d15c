#!/usr/bin/env bash
# Packs a built server for Linux machines without a checkout: scripts/dist.sh BINARY DIRECTORY
#
# The archive is for Ubuntu 22.04, Debian 12 and everything newer. A binary needs at least the
# versions of the system libraries that it was built with, so build it on a machine with an old
# system. With PORTABLE=0, the script accepts a binary that needs newer libraries.
set -euo pipefail
binary=$(realpath "${1:?usage: scripts/dist.sh BINARY DIRECTORY}") target=$(realpath "${2:?usage: scripts/dist.sh BINARY DIRECTORY}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packing.sh
. scripts/packing.sh
use_binary "$binary"

# The newest versions in Ubuntu 22.04, whose libraries are older than Debian's.
readonly NEWEST=(GLIBC_2.35 GLIBCXX_3.4.30 CXXABI_1.3.13 GCC_12.0.0)
for newest in "${NEWEST[@]}"; do
    found=${newest%_*}_$(newest_needed "${newest%_*}")
    if [ "${PORTABLE:-}" != 0 ] && [ "$(printf '%s\n' "$newest" "$found" | sort -V | tail -n 1)" != "$newest" ]; then
        echo "$binary needs $found, but Ubuntu 22.04 has $newest: build it there or on Debian 12, or set PORTABLE=0" >&2
        exit 1
    fi
done

name=sternpost-$(scripts/version.sh)-linux-$arch
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/$name
install_files "$root"
install -m 0644 LICENSE "$root/LICENSE"
# As in the Debian package, except for the program's directory.
install -m 0644 deploy/debian/etcd.default "$root/etcd.default"
sed 's|^ExecStart=/usr/bin/|ExecStart=/usr/local/bin/|' deploy/debian/etcd.service >"$root/etcd.service"

tar --create --gzip --file "$target/$name.tar.gz" --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner "$name"
cd "$target"
sha256sum "$name.tar.gz" | tee "$name.tar.gz.sha256"
