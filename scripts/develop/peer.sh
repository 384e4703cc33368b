#!/bin/sh
# peer.sh [SERIES]: installs a released Patroni from PyPI, in a virtual environment of its own, and prints where its program is.
#
# SERIES is 3.0 (the release of Debian 12), 3.3, or 4 (the newest 4.x, and the default). The tests find them in the cache.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

series=${1:-4}
package='patroni[etcd,etcd3,consul,zookeeper,kubernetes]'
place=$(cache_directory)/patroni
# The earlier releases do not work with today's versions of these libraries.
case $series in
3.0) place=$place-3.0 && set -- "$package==3.0.2" 'urllib3<2' ydiff==1.2 setuptools ;;
3.3) place=$place-3.3 && set -- "$package==3.3.*" 'urllib3<2' ydiff==1.2 setuptools ;;
4) set -- "$package==4.*" ;;
*) fail "the tests use no Patroni $series" "Name 3.0, 3.3 or 4." ;;
esac

if [ ! -x "$place/bin/patroni" ]; then
    say "installing Patroni $series in $place"
    rm -rf "$place"
    mkdir -p "$(dirname "$place")"
    # Patroni's users run it on their system's Python, and its earlier releases do not know the latest one.
    system_venv "$place.new"
    "$place.new/bin/pip" install -qq --disable-pip-version-check "$@" psycopg2-binary >&2 ||
        fail "Patroni $series could not be installed" "pip's reason stands above; PyPI must be in reach."
    # Programs name the interpreter by its whole path, so the place is final from the start; the link says that all is there.
    ln -s "$place.new" "$place"
fi
echo "$place/bin/patroni"
