"""The fixture `hosts`. These tests need root, and are collected only if this folder or one of its files is named."""

import os
from pathlib import Path

import pytest

from tests.hosts.machines import Hosts, script

_PASSED = pytest.StashKey[bool]()


def pytest_configure(config):
    config.addinivalue_line("markers", "also_ipv6: runs over IPv6 too, unless IP names the versions")
    config.addinivalue_line("markers", "only_ipv4(reason): is skipped if IP asks for IPv6")


def pytest_generate_tests(metafunc):
    if "ip" not in metafunc.fixturenames:
        return
    default = "4 6" if metafunc.definition.get_closest_marker("also_ipv6") else "4"
    versions = (os.environ.get("IP") or default).split()
    if not set(versions) <= {"4", "6"}:
        pytest.fail(f'IP is "{os.environ["IP"]}", and should be 4, 6 or "4 6"', pytrace=False)
    limit = metafunc.definition.get_closest_marker("only_ipv4")
    parameters = []
    for version in versions:
        # A part may take many minutes. Each command and each wait has a deadline of its own.
        marks = [pytest.mark.timeout(0)]
        if limit and version == "6":
            marks.append(pytest.mark.skip(reason=limit.args[0]))
        parameters.append(pytest.param(int(version), id=f"IPv{version}", marks=marks))
    metafunc.parametrize("ip", parameters)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if call.when == "call":
        item.stash[_PASSED] = not report.failed
    return report


@pytest.fixture(scope="session")
def package():
    """The package under test: the one that PGCTL_PACKAGE names, or else that of this tree."""
    if os.geteuid() != 0:
        pytest.exit("only root can make the hosts: run this by sudo", pytest.ExitCode.USAGE_ERROR)
    path = Path(os.environ.get("PGCTL_PACKAGE") or script("scripts/hosts-deb.sh"))
    if not path.is_file():
        pytest.exit(f'there is no package "{path}"', pytest.ExitCode.USAGE_ERROR)
    return path.resolve()


@pytest.fixture
def hosts(request, package, ip):
    """Up to six hosts in two networks. The test calls `boot` for new ones, or `start_cluster` for a running cluster."""
    environment = dict(os.environ)
    if worker := environment.get("PYTEST_XDIST_WORKER"):
        environment["HOSTS"] = f"{script('scripts/hosts.sh name').removeprefix('pgctl-hosts-')}-{worker}"
    made = Hosts(package, ip, environment)
    yield made
    try:
        if request.node.stash.get(_PASSED, None) is False:
            made.log_journals()
        if environment.get("KEEP") and not request.node.stash.get(_PASSED, False):
            made.keep = True
            request.session.shouldstop = "KEEP has left the hosts running: `scripts/hosts.sh stop` ends them"
    finally:
        made.close()
