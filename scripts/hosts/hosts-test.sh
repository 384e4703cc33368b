#!/bin/sh
# hosts-test.sh [PACKAGE.deb] [PART...]: tries PACKAGE, or this tree's, on bare Debians. Needs root; see hosts.sh, also for SUITE.
#
# A part is a file of tests/hosts: slow-clone is test_slow_clone.py. By default all run, and `--list` prints their names.
# All parts run over IPv4, and three of them also over IPv6; IP=4, IP=6 or IP="4 6" chooses for all. KEEP=1 ends the run at the first
# failure, and leaves its hosts running. PYTEST_ARGS goes to pytest.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

all=$(basename -s .py tests/hosts/test_*.py | sed 's/^test_//; s/_/-/g' | xargs)
case ${1:-} in
--list) exec echo "$all" ;;
*.deb) export PGCTL_PACKAGE="$1" && shift ;;
esac
files=
for part in ${*:-$all}; do
    case " $all " in *" $part "*) ;; *) fail "there is no part \"$part\"" "The parts are: $all." ;; esac
    files="$files tests/hosts/test_$(echo "$part" | tr - _).py"
done
[ "$(id -u)" = 0 ] || fail "only root can make the hosts" "Run it by sudo."
need_postgresql # for its clients
found=$(scripts/develop/env.sh)
eval "$found"
# The parts take minutes and some print measurements, so their output is shown as it comes.
eval "set -- ${PYTEST_ARGS:-}"
exec "$PGCTL_VENV/bin/python" -m pytest -ra --durations=0 --durations-min=1 --capture=no --show-capture=no --tb=short \
    --log-cli-level=INFO --log-cli-format='%(asctime)s %(message)s' ${KEEP:+-x} $files "$@"
