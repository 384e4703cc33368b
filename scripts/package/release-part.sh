#!/bin/sh
# release-part.sh PART: runs one part of the release check. release_check.py calls it, and says what each part covers.
# release-part.sh --is-installed PART: whether the part would try the version of a program that this machine has anyway.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

pytest() { make -s test PYTEST_ARGS="-ra $* ${PYTEST_ARGS:-}"; }

part_bare() { SUITE=$(debian_suite "$1") scripts/hosts/bare-test.sh; }
part_slow() { pytest --slow -m "'slow and not e2e'"; }
part_sweep() {
    # The file is named after the agent and the simulator, so that a run continues only from results that still hold.
    source=$(find pgctl tests -name '*.py' | LC_ALL=C sort | xargs cat | sha256sum | cut -c-12)
    mkdir -p build/release-check && make -s sweep ONLY= JOBS="$(nproc)" RESULTS="build/release-check/sweep-$source.txt"
}
part_e2e() {
    need_emulators && scripts/develop/kube-apiserver.sh >/dev/null && scripts/develop/last-release.sh >/dev/null &&
        pytest --slow -m "'slow and e2e'" -k "'not e2e_upgrade and not e2e_patroni'"
}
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
part_minor() (
    PGCTL_PG_BINDIR=$(scripts/program.sh postgresql "$1") || exit
    export PGCTL_PG_BINDIR PATH="$PGCTL_PG_BINDIR:$PATH"
    make -s chaos SYNC=1 LASTING="dark-leader killed-leader" && pytest tests/contract/test_contract_logical.py
)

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
    newest=$(awk -F ' *[|] *' '$2 == "pgBackRest" { print $4 }' docs/reference/versions.md)
    PATH=$(scripts/program.sh pgbackrest "$newest"):$PATH || exit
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

is_installed() (
    PATH=$PATH:/usr/sbin
    case ${1%%-*} in
    etcd | pgbouncer) said=$("${1%%-*}" --version) ;;
    pgbackrest) said=$(pgbackrest version) ;;
    haproxy) said=$(haproxy -v) ;;
    python) scripts/develop/env.sh >/dev/null && said=$(.venv/bin/python --version) ;;
    debian) said=$(cat /etc/debian_version) && [ "${said%%.*}" = "${1#*-}" ]; exit ;;
    *) exit 1 ;;
    esac
    [ "$(echo "$said" | grep -oE '[0-9]+\.[0-9]+' | head -n 1)" = "${1#*-}" ]
)

case $1 in
--is-installed) is_installed "$2" ;;
*) "part_${1%%-*}" "${1#*-}" ;;
esac
