#!/bin/sh
# release-check.sh [PART...]: what CI has no time for. Runs the parts that are named, else all that have not passed yet.
#
# A part that passes is recorded in build/release-check, for this state of the source. So a run that was interrupted, or that
# had a failure, continues with what is left. Each part's output is kept there too. Needs root, and `make services`.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

all="lowest slow e2e upgrades patroni deb hosts chaos"

pytest() { make -s test PYTEST_ARGS="-ra $*"; }

part_slow() { pytest --slow -m "'slow and not e2e'"; }
part_e2e() { pytest --slow -m "'slow and e2e'" -k "'not e2e_upgrade and not e2e_patroni'"; }
part_upgrades() { pytest --slow -m slow -k e2e_upgrade; }
part_patroni() { pytest --slow -m slow -k e2e_patroni; }
part_deb() { scripts/deb-test.sh; }
part_hosts() { scripts/hosts-test.sh; }
part_chaos() { make -s chaos MINUTES=10 SYNC=1; }

# The lowest versions that setup.cfg allows, in front of the virtual environment's.
part_lowest() (
    found=$(scripts/env.sh) && eval "$found" || exit
    place=$(mktemp -d)
    trap 'rm -rf "$place"' EXIT
    chmod 755 "$place"
    lowest=$(sed -n -e '/^install_requires =/,/^$/s/>=/==/p' -e '/^all =/,/^dev =/s/>=/==/p' setup.cfg)
    # shellcheck disable=SC2086
    "$PGCTL_VENV/bin/pip" install -q --disable-pip-version-check --target "$place" $lowest || exit
    PYTHONPATH=$place pytest tests/unit/cli tests/unit/*/cli tests/unit/config tests/unit/dcs tests/unit/rest tests/unit/setup \
        tests/contract/test_contract_store.py tests/e2e/test_e2e_stores.py::test_switchover_under_load
)

for part; do
    case " $all " in *" $part "*) ;; *) fail "there is no part \"$part\"" "The parts are: $all." ;; esac
done
[ "$(id -u)" = 0 ] || [ $# -gt 0 ] || fail "only root can make the hosts that some parts need" "Run it by sudo, or name parts."
results=build/release-check/$(fingerprint pgctl tests scripts systemd setup.cfg)
mkdir -p "$results"
trap 'exit 130' INT
failed=
for part in ${*:-$all}; do
    if [ $# = 0 ] && [ -e "$results/$part.passed" ]; then
        say "release-check: $part has passed already"
        continue
    fi
    say "release-check: $part"
    begun=$(date +%s)
    rm -f "$results/$part.passed"
    { "part_$part" && : >"$results/$part.passed"; } 2>&1 | tee "$results/$part.log"
    if [ -e "$results/$part.passed" ]; then result=passed; else result=failed failed="$failed $part"; fi
    say "release-check: $part $result after $(($(date +%s) - begun)) s"
done
[ -z "$failed" ] || fail "these parts failed:$failed" "Their output is in $results."
