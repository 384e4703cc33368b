#!/bin/sh
# version.sh: prints the version of a build of this tree, which pip and apt order alike.
#
# The commit with the tag vVERSION, and a tree without git, have that of pgctl/__init__.py. Any other commit has
# VERSION+COMMITS.gHASH, which comes after VERSION and after each of its ancestors. Uncommitted changes add ".dirty".
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

version=$(sed -n 's/^__version__ = "\(.*\)"$/\1/p' pgctl/__init__.py)
if [ -e .git ]; then
    changes=$(git status --porcelain)
    if [ -n "$changes" ] || ! git tag --points-at HEAD | grep -qxF "v$version"; then
        [ "$(git rev-parse --is-shallow-repository)" = false ] ||
            fail "the commits of a shallow clone cannot be counted" "Run: git fetch --unshallow"
        version=$version+$(git rev-list --count HEAD).g$(git rev-parse --short=8 HEAD)${changes:+.dirty}
    fi
fi
echo "$version"
