#!/bin/sh
# version.sh [--apt]: prints the version of a build of this tree, which comes after those of its ancestors.
#
# The commit with the tag vVERSION, and a tree without git, have that of pgctl/__init__.py. A later commit has
# VERSION+COMMITS.gHASH, and one before the tag VERSION.devCOMMITS+gHASH. Uncommitted changes add ".dirty".
# --apt spells ".dev" as apt needs it, "~".
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

version=$(sed -n 's/^__version__ = "\(.*\)"$/\1/p' pgctl/__init__.py)
if [ -e .git ]; then
    changes=$(git status --porcelain)
    if [ -n "$changes" ] || ! git tag --points-at HEAD | grep -qxF "v$version"; then
        [ "$(git rev-parse --is-shallow-repository)" = false ] ||
            fail "the commits of a shallow clone cannot be counted" "Run: git fetch --unshallow"
        count=$(git rev-list --count HEAD) commit=g$(git rev-parse --short=8 HEAD)${changes:+.dirty}
        if [ -n "$(git tag --merged HEAD --list "v$version")" ]; then
            version=$version+$count.$commit
        else
            version=$version.dev$count+$commit
        fi
    fi
fi
if [ "${1:-}" = --apt ]; then echo "$version" | sed 's/\.dev/~/'; else echo "$version"; fi
