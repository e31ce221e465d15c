#!/usr/bin/env bash
# Copies the console's third-party libraries, unchanged, from the npm packages that the browser
# tests pin. The copies are committed, so that building the server needs no Node.js.
# Usage: scripts/console-libraries.sh [DIRECTORY]
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
target=$(realpath -m "${1:-$root/crates/inspect/console/vendor}")

cd "$root/conformance/clients/browser"
[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --loglevel=error --no-audit --no-fund
cd node_modules
mkdir -p "$target"
cp diff/dist/diff.min.js js-yaml/dist/browser/js-yaml.umd.min.js prismjs/components/prism-{core,json,yaml}.min.js "$target"
for package in diff js-yaml prismjs; do
  printf '== %s %s ==\n\n%s\n\n' "$package" "$(node -p "require('./$package/package.json').version")" "$(cat "$package/LICENSE")"
done >"$target/LICENSES.txt"
