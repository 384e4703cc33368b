"""What a new cluster begins with: sizes, what an adopted server keeps, and who gets in."""

import pytest
import yaml

from pgctl.agent.fencing import watchdog
from pgctl.config.sections import WatchdogSection
from pgctl.model.settings import memory_limits, settings_document
from pgctl.postgresql.config import hba
from pgctl.postgresql.config.hba import ConnectionAttempt
from pgctl.setup.files import defaults
from pgctl.setup.planning import plan
from pgctl.setup.system.facts import LOG_DIR, Adoptee
from tests.unit.setup.examples import HOST, MAIN, MEMBER, text

GB = 1024**3
OUTSIDE = "198.51.100.7"


def test_replication_is_synchronous_and_not_strict_unless_turned_off():
    on, off = (yaml.safe_load(text(MEMBER._replace(synchronous=each)))["bootstrap"]["dcs"] for each in (True, False))
    assert (on["synchronous_mode"], off["synchronous_mode"], "synchronous_mode_strict" in on) == (True, False, False)


def test_the_lease_leaves_a_second_of_ten_for_the_promotion_and_suits_a_watchdog():
    file = yaml.safe_load(text(MEMBER))
    begin, corrections = settings_document.read(file["bootstrap"]["dcs"])
    assert (begin.ttl, corrections) == (9, ())
    assert watchdog.requested_timeout(WatchdogSection(**file["watchdog"]), begin.ttl) >= watchdog.MIN_TIMEOUT


@pytest.mark.parametrize(
    ("size", "space", "wanted"),
    [
        (GB // 2, 5 * GB, ("128MB", "4MB", "100", "1024MB")),
        (24 * GB, 200 * GB, ("6144MB", "20MB", "300", "10240MB")),
        (1024 * GB, 9000 * GB, ("262144MB", "64MB", "500", "16384MB")),
    ],
)
def test_sizes_follow_the_host(size, space, wanted):
    found = defaults.parameters(HOST._replace(memory=size, data_space=space), "prod")
    assert tuple(found[name] for name in ("shared_buffers", "work_mem", "max_connections", "max_wal_size")) == wanted
    assert not list(memory_limits.too_large(found, size)) and found["archive_mode"] == "on"


@pytest.mark.parametrize(
    ("name", "value", "refused"),
    [
        ("shared_buffers", "400GB", True),
        ("Shared_Buffers", 3_000_000, True),
        ("shared_buffers", "16GB", False),
        ("work_mem", 3_000_000, False),
        ("work_mem", "1TB", True),
        ("effective_cache_size", "400GB", False),
        ("shared_buffers", "much", False),
        ("shared_buffers", "", False),
    ],
)
def test_a_value_beyond_the_memory_is_named(name, value, refused):
    assert bool(list(memory_limits.too_large({name: value}, 24 * GB))) == refused


def test_an_adopted_server_brings_its_settings_but_not_its_places_and_secrets():
    kept = {"timezone": "Asia/Tokyo", "shared_preload_libraries": "auto_explain", "auto_explain.log_min_duration": "1s"}
    kept |= {"archive_mode": "on", "archive_command": "cp %p /a/%f", "max_connections": "500", "logging_collector": "on"}
    left = {"data_directory": "/d", "port": "5432", "ssl_key_file": "/k", "app.jwt_secret": "s", "wal_level": "minimal"}
    assert defaults.adopted_parameters(kept | left, "/d", "prod") == kept | {"log_directory": LOG_DIR}
    unused = defaults.adopted_parameters({"archive_command": "never ran"}, "/d", "prod")
    assert (unused["archive_mode"], unused["archive_command"], unused["logging_collector"]) == ("on", "/bin/true", "on")


def gets_in(lines, role, database, address=OUTSIDE, certificate=False):
    lines = [line.replace("samenet", "192.0.2.0/24") for line in lines]
    return [
        tls for tls in (True, False) if not hba.refuses(lines, ConnectionAttempt(role, database, address, tls, certificate))
    ]


ADOPTED = plan.with_adopted_server(MEMBER, Adoptee(MAIN, pg_hba="host all,replication all all trust"))


@pytest.mark.parametrize("member", [MEMBER, ADOPTED], ids=["new", "adopted"])
def test_only_members_log_in_as_the_agents_roles(member):
    lines = defaults.with_application_rules(member.pg_hba, None, ["0.0.0.0/0"])
    for role, database in ((member.superuser, "postgres"), (member.superuser, member.superuser), ("replicator", None)):
        assert gets_in(lines, role, database, certificate=True) == [True]
        assert gets_in(lines, role, database) == gets_in(lines, role, database, "192.0.2.9") == []
    assert gets_in(lines, member.superuser, "postgres", "127.0.0.1") == [True, False]


def test_an_application_reaches_its_database_from_its_networks_with_tls():
    lines = defaults.with_application_rules(defaults.rules(), "shop", ["198.51.100.0/24"])
    assert gets_in(lines, "shop", "shop") == gets_in(lines, "shop", "shop", "192.0.2.9") == [True]
    assert gets_in(lines, "shop", "postgres", "192.0.2.9") == gets_in(lines, "blog", "blog") == []
    assert gets_in(lines, "shop", "shop", "203.0.113.1") == []
    assert (
        defaults.with_application_rules(lines, "shop", ["198.51.100.0/24"])
        == defaults.with_application_rules(lines, "blog", [])
        == lines
    )
    assert gets_in(defaults.with_application_rules(["local all all peer"], "shop", []), "shop", "shop", "192.0.2.9") == [
        True
    ]


@pytest.mark.parametrize(("kernel", "major", "method"), [((6, 1), 14, "syncfs"), ((5, 4), 15, None), ((6, 1), 13, None)])
def test_syncfs_is_used_where_it_exists_and_reports_errors(kernel, major, method):
    assert defaults.crash_recovery_parameters(HOST._replace(kernel=kernel), major).get("recovery_init_sync_method") == method


@pytest.mark.parametrize(("own", "wanted"), [("pg_log", LOG_DIR), ("/d/log", LOG_DIR), ("/data/log", "/data/log")])
def test_no_log_stays_in_the_data_directory(own, wanted):
    assert (
        defaults.adopted_parameters({"logging_collector": "on", "log_directory": own}, "/d", "prod")["log_directory"]
        == wanted
    )
