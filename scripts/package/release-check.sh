#!/bin/sh
# release-check.sh [PART...]: what CI has no time for. Runs the parts that are named, else all that have not passed yet.
#
# A part that passes is recorded in build/release-check, for this state of the source. So a run that was interrupted, or that
# had a failure, continues with what is left. Each part's output is kept there too. Needs root, and `make services`.
# Each end of a range in docs/reference/versions.md is a part, such as postgresql-13. So is each test file of tests/hosts, such
# as hosts-faults; "hosts" names all of those. PYTEST_ARGS and IP narrow a part, which is then not recorded.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

# The parts deb and hosts try this machine's own Debian.
ends=$(awk -F ' *[|] *' '$3 ~ /^[0-9.]+$/ { print tolower($2) "-" $3; print tolower($2) "-" $4 }' docs/reference/versions.md |
    uniq | grep -vx "debian-$(. /etc/os-release && echo "${VERSION_ID:-}")" | xargs)
hosts=$(scripts/hosts/hosts-test.sh --list | sed 's/[^ ][^ ]*/hosts-&/g')
all="bare-12 bare-13 lowest slow e2e upgrades patroni deb $hosts chaos $ends"

pytest() { make -s test PYTEST_ARGS="-ra $* ${PYTEST_ARGS:-}"; }

part_bare() { SUITE=$(debian_suite "$1") scripts/hosts/bare-test.sh; }
part_slow() { pytest --slow -m "'slow and not e2e'"; }
part_e2e() { need_emulators && pytest --slow -m "'slow and e2e'" -k "'not e2e_upgrade and not e2e_patroni'"; }
part_upgrades() (
    # Logical slots survive an upgrade only from 17 on, so their tests need a version after that.
    conda_environment postgresql/18 postgresql=18 >/dev/null && regress=$(need_regression_tests) || exit
    PGCTL_REGRESS=$regress pytest --slow -k "'(e2e_upgrade and slow) or (contract_upgrade and logical_slots)'"
)
part_patroni() { scripts/develop/peer.sh 3.3 >/dev/null && pytest --slow -m slow -k e2e_patroni; }
part_deb() { scripts/hosts/deb-test.sh; }
part_hosts() (
    # One round tries every loss in every mode. Further ones are for the figures of `make bench`.
    [ "$1" != downtime ] || export ROUNDS="${ROUNDS:-1}"
    scripts/hosts/hosts-test.sh "$1"
)
part_chaos() { make -s chaos MINUTES=10 SYNC=1; }

# The lowest versions that setup.cfg allows, in front of the virtual environment's.
part_lowest() (
    found=$(scripts/develop/env.sh) && eval "$found" || exit
    place=$(mktemp -d)
    trap 'rm -rf "$place"' EXIT
    chmod 755 "$place"
    lowest=$(sed -n -e '/^install_requires =/,/^$/s/>=/==/p' -e '/^all =/,/^dev =/s/>=/==/p' setup.cfg)
    # shellcheck disable=SC2086
    "$PGCTL_VENV/bin/pip" install -q --disable-pip-version-check --target "$place" $lowest || exit
    PYTHONPATH=$place pytest tests/unit/cli tests/unit/*/cli tests/unit/config tests/unit/dcs tests/unit/rest tests/unit/setup \
        tests/contract/test_contract_store.py tests/e2e/test_e2e_stores.py::test_switchover_under_load
)

# with NAME VERSION TEST...: these tests, also the slow ones, find that version of the program first.
with() (
    bin=$(scripts/program.sh "$1" "$2") || exit
    [ "$1" != postgresql ] || export PGCTL_PG_BINDIR="$bin"
    shift 2
    PATH=$bin:$PATH pytest --slow "$@"
)

# With the newest pgBackRest, because an older one does not know the newest PostgreSQL.
part_postgresql() (
    newest=${ends##*pgbackrest-}
    PATH=$(scripts/program.sh pgbackrest "${newest%% *}"):$PATH || exit
    with postgresql "$1" -m "'not slow and (pg or e2e)'" tests/unit tests/contract \
        tests/e2e/test_e2e_life.py tests/e2e/test_e2e_data.py tests/e2e/test_e2e_synchronous.py tests/e2e/test_e2e_slots.py \
        tests/e2e/test_e2e_pair.py tests/e2e/test_e2e_pair_losses.py
)
part_etcd() { with etcd "$1" -k etcd tests/contract tests/e2e/test_e2e_stores.py tests/e2e/test_e2e_emptied_dcs.py; }
# shellcheck disable=SC2046
part_pgbackrest() { need_emulators && with pgbackrest "$1" $(grep -l 'which("pgbackrest")' tests/e2e/test_*.py); }
part_haproxy() { with haproxy "$1" tests/unit/setup/test_setup_takeover.py tests/e2e/test_e2e_haproxy.py tests/e2e/test_e2e_pgbouncer.py; }
part_pgbouncer() { with pgbouncer "$1" tests/e2e/test_e2e_pgbouncer.py tests/e2e/test_e2e_drivers.py; }

# In a copy of the checkout, which gets a virtual environment of its own.
part_python() (
    bin=$(scripts/program.sh python "$1") && place=$(mktemp -d) || exit
    trap 'rm -rf "$place"' EXIT
    chmod 755 "$place"
    git ls-files -z | xargs -0 cp -P --parents -t "$place" && cd "$place" || exit
    PYTHON=$bin/python3 pytest tests/unit tests/scenarios tests/contract/test_contract_fence.py tests/e2e/test_e2e_life.py
)

part_kubernetes() { scripts/hosts/kubernetes-test.sh; }

part_debian() (
    SUITE=$(debian_suite "$1") && export SUITE && package=$(scripts/hosts-deb.sh) || exit
    scripts/hosts/deb-test.sh "$package" && IP=4 scripts/hosts/hosts-test.sh "$package" faults rehearsal
)

# is_installed PART: whether the part would try the version of a program that CI and the slow parts use on this machine.
is_installed() (
    PATH=$PATH:/usr/sbin
    case ${1%%-*} in
    etcd | pgbouncer) said=$("${1%%-*}" --version) ;;
    pgbackrest) said=$(pgbackrest version) ;;
    haproxy) said=$(haproxy -v) ;;
    python) scripts/develop/env.sh >/dev/null && said=$(.venv/bin/python --version) ;;
    *) exit 1 ;;
    esac
    [ "$(echo "$said" | grep -oE '[0-9]+\.[0-9]+' | head -n 1)" = "${1#*-}" ]
)

named=
for part; do
    case " hosts $all " in *" $part "*) ;; *) fail "there is no part \"$part\"" "The parts are: $all." ;; esac
    if [ "$part" = hosts ]; then named="$named $hosts"; else named="$named $part"; fi
done
[ "$(id -u)" = 0 ] || [ $# -gt 0 ] || fail "only root can make the hosts that some parts need" "Run it by sudo, or name parts."
results=build/release-check/$(fingerprint pgctl tests scripts systemd kubernetes setup.cfg)
mkdir -p "$results"
trap 'exit 130' INT
failed=
for part in ${named:-$all}; do
    if [ $# = 0 ] && [ -e "$results/$part.passed" ]; then
        say "release-check: $part has passed already"
        continue
    fi
    if [ $# = 0 ] && is_installed "$part"; then
        say "release-check: $part is installed here, so CI and the slow parts try it"
        continue
    fi
    say "release-check: $part"
    begun=$(date +%s)
    rm -f "$results/$part.passed"
    { "part_${part%%-*}" "${part#*-}" && : >"$results/$part.passed"; } 2>&1 | tee "$results/$part.log"
    if [ -e "$results/$part.passed" ]; then result=passed; else result=failed failed="$failed $part"; fi
    [ -z "${PYTEST_ARGS:-}${IP:-}" ] || rm -f "$results/$part.passed"
    say "release-check: $part $result after $(($(date +%s) - begun)) s"
done
[ -z "$failed" ] || fail "these parts failed:$failed" "Their output is in $results."
