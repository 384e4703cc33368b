#!/bin/sh
# hosts-deb.sh [COMMIT]: makes the package of this tree, or of COMMIT, for the Debian of hosts.sh, and prints its path.
# pgctl-full lies beside it.
#
# It is kept in the cache, that of a tree for a day. For another Debian than this machine's (SUITE) it is made in a throwaway
# copy of the hosts' own, with this machine's network and certificates; that needs root.
# PGCTL_TARGET=el9-amd64 makes the package for that target of build-packages.sh instead.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

own=$(. /etc/os-release && echo "$VERSION_CODENAME")
suite=${SUITE:-$own} packages=$(cache_directory)/packages
tree=tree-$(fingerprint pgctl completion docs/pgctl.1 monitoring systemd scripts setup.cfg pyproject.toml LICENSE README.md)
out=$packages/${1:-$tree}-${PGCTL_TARGET:-$suite}
mkdir -p "$out" && touch "$out"
exec 9<"$out" && flock 9 # another run may be making the same one
! ls "$out"/pgctl[_-][0-9]* 2>/dev/null || exit 0
find "$packages" -maxdepth 1 -name 'tree-*' -mtime +0 -exec rm -rf {} +

place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
source=$place/over/source
mkdir -p "$source"
if [ $# = 0 ]; then
    python3 scripts/build_backend.py "$source" >/dev/null
    cp -R scripts "$source"
else
    git archive "$1" | tar -x -C "$source"
fi

if [ -n "${PGCTL_TARGET:-}" ]; then
    "$(find "$source/scripts" -name build-packages.sh)" "$source/dist" "$PGCTL_TARGET" >&2 # its folder depends on COMMIT
elif [ "$suite" = "$own" ]; then
    "$source/scripts/deb.sh" >&2
else
    base=$(scripts/hosts.sh root)
    in_copy_of "$base" "$place" /source/scripts/deb.sh >&2
fi
find "$source/dist" -name 'pgctl-full*' -exec mv -t "$out" {} +
name=$(ls "$source/dist")
mv "$source/dist/$name" "$out/partial" && mv "$out/partial" "$out/$name"
echo "$out/$name"
