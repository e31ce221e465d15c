#!/usr/bin/env bash
# Lints shell, Go and Python files, except for those in .config/lint-exclude.txt.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly RUFF=0.17.8 MYPY=2.5.0

# Sets `files` to the files that match the patterns. Fails if there are none.
select_files() {
    mapfile -t files < <(git ls-files -co --exclude-standard "$@" | grep -vxFf .config/lint-exclude.txt)
    [ ${#files[@]} -gt 0 ]
}

scripts/deps.sh lint
if select_files '*.sh' '*/run'; then
    shellcheck --external-sources "${files[@]}"
fi
if select_files '*.go'; then
    unformatted=$(gofmt -l "${files[@]}")
    [ -z "$unformatted" ] || { echo "Run gofmt on: $unformatted" >&2; exit 1; }
    dirname "${files[@]}" | sort -u | xargs -I{} go -C {} vet .
fi
if select_files '*.py'; then
    venv=${CARGO_TARGET_DIR:-target}/python-$RUFF-$MYPY
    if [ ! -x "$venv/bin/mypy" ]; then
        python3 -m venv "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check ruff==$RUFF mypy==$MYPY
    fi
    "$venv/bin/ruff" check --no-cache --config .config/ruff.toml "${files[@]}"
    "$venv/bin/mypy" --strict --python-version "$(<.python-version)" --cache-dir "$venv/cache" conformance/release
fi
