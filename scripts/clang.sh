#!/usr/bin/env bash
# Prints the path of Clang's C++ compiler, and fails if there is none that can read GCC 16's headers.
set -euo pipefail
readonly OLDEST=22

for name in clang++ "clang++-$OLDEST"; do
    version=$("$name" -dumpversion 2>/dev/null) || continue
    if ((${version%%.*} >= OLDEST)); then
        command -v "$name"
        exit
    fi
done
exit 1
