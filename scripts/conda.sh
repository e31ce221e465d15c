#!/usr/bin/env bash
# conda.sh PACKAGE PROGRAM: installs a program from conda-forge in
# conformance/reference/bin. Without micromamba it does nothing, and the PATH must have the program.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference"
readonly package=$1 program=$2
# Names the package that the program came from, so that a changed pin replaces the program.
readonly origin=bin/.$program.package

[[ -x bin/$program && -f $origin && $(<"$origin") == "$package" ]] && exit 0
command -v micromamba >/dev/null || exit 0
rm -f "bin/$program" "$origin"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
download() { micromamba create -y -q -p "$dir/env" -c conda-forge "$package" >/dev/null; }
if download || download; then
  mkdir -p bin
  # An interrupted copy must not look like an installed program.
  mv "$dir/env/bin/$program" "bin/$program.new"
  mv "bin/$program.new" "bin/$program"
  echo "$package" >"$origin"
else
  echo "$package could not be downloaded from conda-forge."
fi
