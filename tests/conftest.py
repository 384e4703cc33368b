"""Options and markers for all tests, and why a test that needs more than Python is skipped on this host.

A test says what it needs by a marker; nothing here starts or fakes a service.
"""

import fcntl
import gc
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import cache, partial
from pathlib import Path

import hypothesis
import pytest

from tests import isolation, programs
from tests.contract import services, services_kubernetes
from tests.fake_dns import Dns
from tests.versions import beside_others, later_version, set_apart, side_by_side

TESTS = Path(__file__).parent
_LINKS = pytest.StashKey[Path]()
_MISSING = pytest.StashKey[str]()

# A failed assertion shows its values also in the modules that tests share.
pytest.register_assert_rewrite("tests.e2e", "tests.hosts", "tests.unit")

collect_ignore = ["hosts"]
"""The tests on hosts need root and take minutes each. They are collected only if they are named, as by `make hosts-test`."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="write what the scenarios give now, to be read before commit")
    parser.addoption("--slow", action="store_true", help="run the slow tests too")
    parser.addoption("--all", action="store_true", help="every store and every end-to-end test that can run here")


@pytest.hookimpl(tryfirst=True)  # before pytest chooses a temporary directory
def pytest_configure(config: pytest.Config) -> None:
    isolation.isolate(downloads=any("hosts" in Path(argument).parts for argument in config.args))
    # A shell has what it runs in the background ignore Ctrl-C; tests send it, and their processes inherit what we have.
    # To be told to end is as Ctrl-C: whatever the tests started is ended first.
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, signal.default_int_handler)
    _examples(os.environ.get("PGCTL_EXAMPLES", ""))
    _use_postgresql()
    os.umask(0o022)  # Debian 13 gives its users 002, and an agent runs no binaries that the group may write
    os.environ.setdefault("GOGC", "400")  # etcd, Consul and Kubernetes' API server live too briefly to need less memory
    if config.option.basetemp is None:
        config.option.basetemp = _temporary_directory()
        config.add_cleanup(partial(shutil.rmtree, config.option.basetemp, ignore_errors=True))
    config.stash[_LINKS] = Path(_temporary_directory())
    config.stash[_LINKS].chmod(0o755)  # root's tests run programs as other users too
    config.add_cleanup(partial(shutil.rmtree, config.stash[_LINKS]))


def _temporary_directory() -> str:
    """In memory if there is enough: an fsync on a disk that several clusters share can take longer than a lease.

    Its path is short, for that of a Unix socket below it has 107 bytes at most.
    """
    memory = os.statvfs("/dev/shm")
    usable = memory.f_bavail * memory.f_frsize > 4 * 2**30 and not memory.f_flag & os.ST_NOEXEC
    return tempfile.mkdtemp(dir="/dev/shm" if usable else "/var/tmp")


def _examples(more: str) -> None:
    """Each run tries the same examples, so that a failure is the change's; PGCTL_EXAMPLES=9000: so many others."""
    hypothesis.settings.register_profile("tests", deadline=None, max_examples=int(more or 100), derandomize=not more)
    hypothesis.settings.load_profile("tests")


def _use_postgresql() -> None:
    """PGCTL_PG_BINDIR names the one PostgreSQL to test with. First in PATH, so that what tests start finds it too."""
    if named := os.environ.get("PGCTL_PG_BINDIR"):
        if not os.access(Path(named, "postgres"), os.X_OK):
            raise pytest.UsageError(f'PGCTL_PG_BINDIR: there is no program postgres in "{named}"')
        os.environ["PATH"] = f"{named}{os.pathsep}{os.environ.get('PATH', '')}"


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(settings):
    """A test that has used up its time is interrupted each minute, not once: it may wait again while it tidies up."""
    done = yield
    signal.setitimer(signal.ITIMER_REAL, settings.timeout, 60)
    return done


def pytest_xdist_auto_num_workers() -> int:
    """Tests with servers wait much of the time, so two processors bear four workers.

    More would be slower: a cluster costs processor time while it waits for its turn, too.
    """
    return (os.cpu_count() or 1) + 2


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Modules and tests live to the end of the run, so the garbage collector need not visit them again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(20_000)  # with Python's 700, syntax trees and the like are visited over and over
        gc.enable()


SAMPLED = ("properties", "mutants", "sim", "e2e")
"""The folders that take longest. The short run has only their tests with the marker `sample`."""


def pytest_ignore_collect(collection_path, config):
    """Each worker would import a file only to leave all its tests out."""
    is_sampled = collection_path.name.startswith("test_") and collection_path.parent.name in SAMPLED
    if is_sampled and _is_short(config) and b"mark.sample" not in collection_path.read_bytes():
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Workers take turns at each file, so that the first one compiles it and the others read its bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


ORDER = ("unit", "scenarios", "properties", "docs", "mutants", "checks", "sim", "chaos", "e2e", "contract", "hosts")
"""The folders of tests, the quick ones first. The short tests of `contract` keep all workers busy to the end."""


@pytest.hookimpl(tryfirst=True)  # before xdist reads the groups
def pytest_collection_modifyitems(config, items):
    """The quick tests come first; without `--all` or a choice of tests, those of one store are enough."""
    left_out = {item for item in items if not _is_in_tier(item, config)}
    if _is_short(config):
        left_out |= _surplus_variants(items)
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]
    items.sort(key=lambda item: (ORDER.index(_folder(item)), not _is_long(item)))
    if _is_short(config):  # its few clusters and stores mostly wait, which the simulator's seeds can make use of
        items.sort(key=lambda item: _folder(item) == "sim")
    for item in items:
        group = _group(item)
        if group and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(group))


def _is_long(item):
    """Upgrades, and clusters with a time limit of their own, would leave one worker alone if they began last."""
    return "_upgrade" in item.path.name or (_folder(item) == "e2e" and item.get_closest_marker("timeout") is not None)


def _is_in_tier(item, config):
    if item.get_closest_marker("slow") and not config.option.slow:
        return False
    if item.get_closest_marker("root") and os.geteuid() != 0:
        return False
    return not (_is_short(config) and _needs_all(item))


def _surplus_variants(items):
    """All but every fifth variant of each test with the marker `exhaustive`.

    Of a table of commands and six or nine troubles, that keeps each command, and each time with other troubles.
    """
    variants = defaultdict(list)
    for item in items:
        if item.get_closest_marker("exhaustive"):
            variants[item.function].append(item)
    return {item for each in variants.values() for place, item in enumerate(each) if place % 5}


def _group(item):
    """Tests of a group share a worker, so that what they have in common is set up once.

    That is the server of a store, the fixtures of a file, the syntax trees, or what hypothesis gathers from the source.
    One large group would end long after the others, on a single worker. xdist begins with the groups that have most tests,
    so a group also keeps mypy, and the waits for a lease, from being the last thing that runs.
    """
    stores = _named_stores(item) if item.get_closest_marker("contract") else set()
    if stores:
        return min(stores - {"inproc", "sqlite"}, default="serverless")
    if _folder(item) == "properties" or hypothesis.is_hypothesis_test(item.function):
        return "hypothesis"
    if _folder(item) == "checks" and item.path.stem in ("test_source", "test_circles", "test_plain_code", "test_tools"):
        return "test_source"
    return item.path.stem if _folder(item) in ("unit", "scenarios", "docs", "checks") else None


def _folder(item):
    return item.path.parts[len(TESTS.parts)]


def pytest_sessionfinish(session, exitstatus):
    """pytest gives no summary of a run that an error of its own cut short, and so no cause."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if exitstatus == pytest.ExitCode.INTERNAL_ERROR and reporter:
        session.config.hook.pytest_terminal_summary(terminalreporter=reporter, exitstatus=exitstatus, config=session.config)


def pytest_terminal_summary(terminalreporter, config):
    if _is_short(config):
        terminalreporter.write_line(
            f"\nLeft out: stores other than {_one_store()}, properties, mutants, most variants of exhaustive tests, "
            "and most tests in the simulator and with real PostgreSQL servers. What CI runs: make test ALL=1"
        )


def _is_short(config):
    """Whether nobody said which tests to run."""
    options = config.option
    return not (options.all or options.keyword or options.markexpr) and config.args_source is config.ArgsSource.TESTPATHS


def _needs_all(item):
    """The short run has one store, and a sample of the folders that take longest."""
    if _folder(item) in SAMPLED and not item.get_closest_marker("sample"):
        return True
    stores = {marker.args[0] for marker in item.iter_markers("store")}
    if item.get_closest_marker("e2e"):
        return _one_store() not in stores
    if item.get_closest_marker("contract") is None:
        return item.get_closest_marker("browser") is not None
    stores |= _named_stores(item)
    another_version = " on " in item.nodeid  # such as "[etcd3 on 3.5]"
    return item.get_closest_marker("pg") is not None or another_version or bool(stores - {_one_store(), "inproc", "sqlite"})


def _named_stores(item):
    """Names tell the store, too, such as "test_no_answer_of_zookeeper..." and "[kubernetes with leases]"."""
    return set(re.findall(rf"(?<![a-z])({'|'.join(_STORES)})(?![a-z0-9])", item.nodeid))


@cache
def _one_store():
    return "etcd3" if _STORES["etcd3"]() else "sqlite"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    """A test and its fixtures find the programs that it declares. One of `make test` finds no other optional program."""
    place = item.config.stash[_LINKS]
    item.stash[_MISSING] = _missing(item)
    declared = [programs.linked(place / name, [name]) for name in _declared_programs(item)]
    sees_all = _folder(item) == "hosts" or item.get_closest_marker("slow") or _needs_all(item)
    others = [os.environ["PATH"]] if sees_all else programs.bare_path(place)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", os.pathsep.join([*others, *declared]))
        return (yield)


def _declared_programs(item: pytest.Item) -> list[str]:
    stores = _named_stores(item) | {marker.args[0] for marker in item.iter_markers("store")}
    return [*_needed_programs(item), *(["etcd"] if "etcd3" in stores else [])]


def _needed_programs(item: pytest.Item) -> list[str]:
    return [name for marker in item.iter_markers("needs") for name in marker.args]


def pytest_runtest_setup(item: pytest.Item) -> None:
    if reason := item.stash[_MISSING]:
        pytest.skip(reason)


NOT_IN_CI = {
    "test_md5_passwords_by_default_are_explained",  # PostgreSQL 13
    "test_consumers_of_logical_slots_get_every_change_once",  # two major versions from 17 on
}
"""The tests that need versions of PostgreSQL which `make services` does not install."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    """CI installs every service, so a test that is skipped there has lost one, and would never be missed."""
    report = yield
    in_ci = item.config.option.all and os.environ.get("CI") == "true"
    if in_ci and report.skipped and not hasattr(report, "wasxfail") and item.name.partition("[")[0] not in NOT_IN_CI:
        reason = report.longrepr[2].removeprefix("Skipped: ")
        report.outcome, report.longrepr = "failed", f"no test may be skipped in CI: {reason}"
    return report


@pytest.fixture(scope="session")
def newest_bindir() -> Path:
    """The binaries of the newest PostgreSQL here."""
    found = _servers("")
    if not found:
        pytest.skip("needs a PostgreSQL, and there is none on this host")
    return found[max(found)].resolve()


@pytest.fixture
def bin_dir(request: pytest.FixtureRequest) -> Path:
    """The binaries of the first PostgreSQL that fits the test's `pg` marker, by a path with later ones beside it."""
    marker = request.node.get_closest_marker("pg")
    found = _servers(marker.args[0] if marker else "")
    if not found:
        pytest.skip("needs a PostgreSQL, and there is none on this host")
    return next(iter(found.values()))


@pytest.fixture
def pg_bindir(bin_dir: Path) -> Path:
    """The same without links."""
    return bin_dir.resolve()


@pytest.fixture
def to(bin_dir: Path) -> int:
    """The major version to upgrade to."""
    found = later_version(bin_dir)
    return found or pytest.skip("no later version of PostgreSQL is installed beside this one")


def _missing(item: pytest.Item) -> str:
    """What the test needs and this host has not; empty when there is nothing."""
    server = item.get_closest_marker("pg")
    if server or item.get_closest_marker("e2e"):
        spec = server.args[0] if server else ""
        if os.getuid() == 0:
            return "PostgreSQL refuses to run as root: `make test` runs this as somebody else"
        if not _servers(spec):
            have = ", ".join(map(str, _servers(""))) or "none"
            return f"needs a PostgreSQL {spec} on this host, there is {have}"
    for store in item.iter_markers("store"):
        if not _STORES[store.args[0]]():
            return f"needs the server of {store.args[0]} on this host"
    lacking = [name for name in _needed_programs(item) if not programs.find(name)]
    return f"needs the program {' and '.join(lacking)}" if lacking else ""


def _servers(spec: str) -> dict[int, Path]:
    """The PostgreSQL installations here by major version, those that fit `spec`; a comma in it means *and*."""
    return {major: path for major, path in _installed().items() if _fits(major, spec)}


@cache
def _installed() -> dict[int, Path]:
    """By major version. The one in PATH comes first, then those of `make services` and of packages, the oldest first."""
    if named := os.environ.get("PGCTL_PG_BINDIR"):
        return {_major(Path(named)): Path(named)}
    in_path = [Path(found).resolve().parent] if (found := shutil.which("postgres")) else []
    packaged = sorted([*Path("/usr/lib/postgresql").glob("*/bin"), *Path("/usr").glob("pgsql-*/bin")])
    by_major: dict[int, Path] = {}
    for place in (*in_path, *side_by_side(), *packaged, *set_apart()):
        if os.access(place / "postgres", os.X_OK):
            by_major.setdefault(_major(place), beside_others(place))
    return by_major


def _major(place: Path) -> int:
    said = subprocess.run([place / "postgres", "--version"], capture_output=True, text=True, check=True).stdout
    return int(re.findall(r"\(PostgreSQL\) (\d+)", said)[0])


_COMPARE: dict[str, Callable[[int, int], bool]] = {
    ">=": int.__ge__,
    "<=": int.__le__,
    ">": int.__gt__,
    "<": int.__lt__,
    "!=": int.__ne__,
    "==": int.__eq__,
    "": int.__eq__,
}


def _fits(major: int, spec: str) -> bool:
    """Raises ValueError when the spec cannot be read: a test that never runs would not be noticed."""
    for part in filter(None, (each.strip() for each in spec.split(","))):
        read = re.fullmatch(r"(>=|<=|>|<|==|!=|)\s*(\d+)", part)
        if read is None:
            raise ValueError(f'cannot read "{part}" in a pg marker')
        if not _COMPARE[read[1]](major, int(read[2])):
            return False
    return True


def _program(name: str) -> Callable[[], bool]:
    return lambda: shutil.which(name) is not None


def _zookeeper() -> bool:
    """Debian's package has no program in PATH: a jar, and java."""
    return _program("zkServer.sh")() or (_program("java")() and Path("/usr/share/java/zookeeper.jar").exists())


def _always() -> bool:
    return True


_STORES: dict[str, Callable[[], bool]] = {
    "inproc": _always,
    "sqlite": _always,
    "etcd": _program("etcd"),
    "etcd2": _program("etcd"),
    "etcd3": _program("etcd"),
    "consul": lambda: bool(services.find("consul")),
    "zookeeper": _zookeeper,
    "kubernetes": lambda: bool(services_kubernetes.find()),
}


@pytest.fixture
def fake_dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[Dns]:
    monkeypatch.setattr(socket, "getaddrinfo", made := Dns())
    yield made
    made.gives_up.set()
