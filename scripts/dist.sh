#!/usr/bin/env bash
# Packs a built server for Linux machines without a checkout: scripts/dist.sh BINARY DIRECTORY
#
# The archive is for RHEL 9, Ubuntu 22.04, Debian 12 and everything newer. A binary may need the
# versions of the system libraries that it was built with, so build it on a machine with an old
# system. With PORTABLE=0, the script accepts a binary that needs newer libraries.
set -euo pipefail
binary=$(realpath "${1:?usage: scripts/dist.sh BINARY DIRECTORY}") target=$(realpath "${2:?usage: scripts/dist.sh BINARY DIRECTORY}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packing.sh
. scripts/packing.sh

# The newest versions in RHEL 9, whose libraries are the oldest.
readonly NEWEST=(GLIBC_2.34 GCC_11.0)

refuse() {
    echo "$binary needs $1, or set PORTABLE=0" >&2
    exit 1
}

check_portable() {
    local server=$binary library newest found
    for library in $(LC_ALL=C readelf --dynamic "$binary" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'); do
        case $library in
        libc.so.* | libm.so.* | libdl.so.* | librt.so.* | libpthread.so.* | ld-linux-* | libgcc_s.so.*) ;;
        libstdc++.*) refuse "$library: install libstdc++.a (Fedora and RHEL: libstdc++-static), touch server/build.rs and build again" ;;
        *) refuse "$library, which other machines may lack: link it statically" ;;
        esac
    done
    for newest in "${NEWEST[@]}"; do
        found=${newest%_*}_$(newest_needed "${newest%_*}") || continue
        printf '%s\n' "$found" "$newest" | sort --version-sort --check=quiet ||
            refuse "$found, but RHEL 9 has $newest: build it on Debian 12"
    done
}

[ "${PORTABLE:-}" = 0 ] || check_portable
use_binary "$binary"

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
