#!/usr/bin/env bash
# tag.sh VERSION: commits and tags a release, then commits the next development version
# (RELEASING.md). It pushes nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

version=${1:-}
# The two parts of the status in README.md.
latest='\*\*(No packages are published yet|The latest release is [^*]+)\.\*\*'
current='This is version [0-9][^ ,]*,'

fail() {
    echo "$1" >&2
    exit 1
}

set_version() {
    scripts/version.sh set "$1"
    sed -Ei "s/$latest/**The latest release is $version.**/; s/$current/This is version $1,/" README.md
}

# All checks come before the first change.
[[ $version =~ ^([0-9]+)\.([0-9]+)\.[0-9]+(-rc\.[0-9]+)?$ ]] || fail "usage: scripts/tag.sh VERSION, such as 0.3.0 or 0.3.0-rc.1"
next=${BASH_REMATCH[1]}.$((BASH_REMATCH[2] + 1)).0-dev
[ -z "$(git status --porcelain)" ] || fail "the tree is not clean: see git status"
git symbolic-ref --quiet HEAD >/dev/null || fail "HEAD is detached: check out the branch to release"
git var GIT_COMMITTER_IDENT >/dev/null
[ -z "$(git tag --list "v$version")" ] || fail "the tag v$version exists already"
! grep -qF "## $version - " CHANGELOG.md || fail "CHANGELOG.md has a section for $version already"
notes=$(awk '/^## / { inside = $0 == "## Unreleased"; next } inside && NF' CHANGELOG.md)
[ -n "$notes" ] || fail "CHANGELOG.md has nothing under \"## Unreleased\""
for pattern in "$latest" "$current"; do
    grep -qE "$pattern" README.md || fail "no line of README.md matches the status: $pattern"
done

set_version "$version"
sed -i "s/^## Unreleased$/## $version - $(date -u +%F)/" CHANGELOG.md
git commit --quiet --all --message "release: $version"
git tag --annotate --message "Sternpost $version" "v$version"

if [[ $version == *-rc.* ]]; then
    git revert --no-commit HEAD
else
    set_version "$next"
    sed -i "s/^## $version - /## Unreleased\n\n&/" CHANGELOG.md
fi
git commit --quiet --all --message "release: continue with $(scripts/version.sh crate)"
echo "tagged v$version; to release it, run: git push --atomic origin HEAD v$version"
