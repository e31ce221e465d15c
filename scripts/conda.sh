#!/usr/bin/env bash
# conda.sh PACKAGE PROGRAM: installs a program from conda-forge in
# conformance/reference/bin, unless it is on the PATH. Without micromamba, the tests skip it.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference"
readonly package=$1 program=$2

[ -x "bin/$program" ] && exit 0
command -v "$program" >/dev/null && exit 0
command -v micromamba >/dev/null || exit 0
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
if micromamba create -y -q -p "$dir/env" -c conda-forge "$package" >/dev/null 2>&1; then
  mkdir -p bin
  mv "$dir/env/bin/$program" bin/
else
  echo "$package could not be downloaded: tests that need $program will not run."
fi
