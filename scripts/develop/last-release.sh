#!/bin/sh
# last-release.sh: installs the last release of pgctl in a virtual environment of its own, and prints where its programs are.
#
# The tests of an update find it in the cache. It is built from the history of this checkout.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

commit=ae2f61ff
place=$(cache_directory)/pgctl-$commit

found=$(scripts/develop/env.sh)
eval "$found"
if [ ! -x "$place/bin/pgctl" ]; then
    git cat-file -e "$commit" 2>/dev/null ||
        fail "this checkout lacks commit $commit, the last release" "Run git fetch --unshallow, then try again."
    say "installing pgctl $commit in $place"
    umask 022
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    git archive "$commit" | tar -x -C "$source"
    rm -rf "$place"
    mkdir -p "$(dirname "$place")"
    "$(interpreter "$PGCTL_VENV/bin/python")" -m venv --clear "$place.new"
    "$place.new/bin/pip" install -qq --disable-pip-version-check "$source" >&2 ||
        fail "pgctl $commit could not be installed" "pip's reason stands above; PyPI must be in reach."
    # Programs name the interpreter by its whole path, so the place is final from the start; the link says that all is there.
    ln -s "$place.new" "$place"
fi
echo "$place/bin"
