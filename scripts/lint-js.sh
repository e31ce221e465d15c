#!/usr/bin/env bash
# Checks the console and its browser tests with eslint, the console's JSDoc types with tsc, and that
# the console's libraries equal their npm packages.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=conformance/clients/browser console=crates/inspect/console

libraries=$(mktemp -d)
trap 'rm -r "$libraries"' EXIT
# This also installs the linters.
scripts/console-libraries.sh "$libraries"
diff -rq "$libraries" $console/vendor || { echo "Run scripts/console-libraries.sh to renew the copies." >&2; exit 1; }

$tools/node_modules/.bin/eslint --config $tools/eslint.config.js --max-warnings 0 $console $tools
$tools/node_modules/.bin/tsc --checkJs --project $tools
