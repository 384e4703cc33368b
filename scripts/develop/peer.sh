#!/bin/sh
# peer.sh: installs the released Patroni 4.1 from PyPI, in a virtual environment of its own, and prints where its program is.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

found=$(scripts/develop/env.sh)
eval "$found"
place=$(cache_directory)/patroni
if [ ! -x "$place/bin/patroni" ]; then
    say "installing Patroni 4.1 in $place"
    rm -rf "$place"
    mkdir -p "$(dirname "$place")"
    "$(interpreter "$PGCTL_VENV/bin/python")" -m venv --clear "$place.new"
    "$place.new/bin/pip" install -qq --disable-pip-version-check 'patroni[etcd,etcd3,consul,zookeeper,kubernetes]==4.1.*' psycopg2-binary >&2 ||
        fail "Patroni could not be installed" "pip's reason stands above; PyPI must be in reach."
    # Programs name the interpreter by its whole path, so the place is final from the start; the link says that all is there.
    ln -s "$place.new" "$place"
fi
echo "$place/bin/patroni"
