#!/usr/bin/env bash
# Installs Prometheus and promtool for the tests. They are extracted from Debian's package, because
# installing the package would start a service. Without that package, the tests skip them.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference"

[ -x bin/prometheus ] && exit 0
command -v prometheus >/dev/null && command -v promtool >/dev/null && exit 0
command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || exit 0
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
download() { (cd "$dir" && apt-get download -qq prometheus) >/dev/null 2>&1; }
if download || { [ "$(id -u)" = 0 ] && apt-get update -qq >/dev/null 2>&1 && download; }; then
  dpkg-deb -x "$dir"/prometheus_*.deb "$dir"
  mkdir -p bin
  mv "$dir"/usr/bin/prometheus "$dir"/usr/bin/promtool bin/
else
  echo "Prometheus could not be downloaded: its rules and queries will not be tested."
fi
