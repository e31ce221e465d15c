#!/usr/bin/env bash
# Builds a Debian package from a built server, with the same layout as Debian's etcd-server:
# scripts/deb.sh BINARY DIRECTORY
#
# The package is also named etcd-server, so that installing it is an upgrade. Otherwise the old
# package would remain as "removed", and purging it would run its script, which deletes
# /var/lib/etcd. The epoch in the version prevents an automatic upgrade to a later etcd.
set -euo pipefail
binary=$(realpath "${1:?usage: scripts/deb.sh BINARY DIRECTORY}") target=$(realpath "${2:?usage: scripts/deb.sh BINARY DIRECTORY}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packing.sh
. scripts/packing.sh
use_binary "$binary"

version=$(scripts/version.sh debian) etcd_version=$(scripts/version.sh etcd)
architecture=$(reported 'Go OS.Arch' | cut -d/ -f2) glibc=$(newest_needed GLIBC)

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 0755 "$root"
install_files "$root/usr"
install -D -m 0644 LICENSE "$root/usr/share/doc/etcd-server/copyright"
# Not a configuration file in /etc, because dpkg would ask about existing settings.
install -D -m 0644 deploy/debian/etcd.default "$root/usr/share/sternpost/etcd.default"
install -D -m 0644 deploy/debian/etcd.service "$root/lib/systemd/system/etcd.service"
size=$(du -sk "$root" | cut -f1)

mkdir "$root/DEBIAN"
sed -e "s/@VERSION@/$version/; s/@ETCD_VERSION@/$etcd_version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$size/" \
    -e "s/@GLIBC@/$glibc/" deploy/debian/control >"$root/DEBIAN/control"
install -m 0755 deploy/debian/{preinst,postinst,prerm,postrm} "$root/DEBIAN"
dpkg-deb --root-owner-group --build "$root" "$target"
