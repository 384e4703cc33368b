"""dsn --for, and what doctor says of the proxies' settings."""

import ast
from urllib.parse import quote

import pytest
import yaml
from psycopg2.extensions import parse_dsn

from pgctl.cli import connection_strings
from pgctl.cli.connection_strings import Destination
from pgctl.dcs.store import Store
from pgctl.model.members.member import Member
from pgctl.model.settings import settings_document
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.stored.cluster import Cluster
from pgctl.setup.cli import proxy_faults as doctor
from pgctl.setup.proxy import access

HOSTS = {"a": "192.0.2.1", "b": "192.0.2.2"}
SHOP = ("--database", "shop", "--username", "shop")
KEEPALIVES = "tcp_user_timeout=5000&keepalives_idle=2&keepalives_interval=1&keepalives_count=3"


def configure(cluster, **proxy):
    for name, address in {**HOSTS, "c": "2001:db8::3"}.items():
        cluster.member(name, conn_url=f"postgres://{f'[{address}]' if ':' in address else address}:5432/postgres")
    cluster.put(
        "config", {"postgresql": {"parameters": {"ssl": "on"}}} | ({"proxy": {"hosts": HOSTS, **proxy}} if proxy else {})
    )


def printed(cluster, *words):
    result = cluster.run("dsn", "--for", *words)
    assert result.exit_code == 0, result.stderr
    return result.stdout.strip(), result.stderr


ALL = "192.0.2.1:5432,192.0.2.2:5432,[2001:db8::3]:5432"


@pytest.mark.parametrize(
    ("driver", "string"),
    [
        ("libpq", f"postgresql://shop@{ALL}/shop?target_session_attrs=read-write&sslmode=require&connect_timeout=3&{KEEPALIVES}"),
        ("pgx", f"postgresql://shop@{ALL}/shop?target_session_attrs=read-write&sslmode=require&connect_timeout=3"),
        ("jdbc", f"jdbc:postgresql://{ALL}/shop?user=shop&targetServerType=primary&hostRecheckSeconds=1&sslmode=require"
                 "&connectTimeout=3&socketTimeout=30&tcpKeepAlive=true"),
        ("npgsql", f"Host={ALL};Database=shop;Username=shop;Target Session Attributes=primary;Host Recheck Seconds=1;"
                   "SSL Mode=Require;Timeout=3;Tcp Keepalive=true;Tcp Keepalive Time=2;Tcp Keepalive Interval=1"),
    ],
)  # fmt: skip
def test_without_proxies_the_driver_chooses_among_all_servers(prod, driver, string):
    configure(prod)
    found, remarks = printed(prod, driver, *SHOP)
    assert found == string and "Print it again" in remarks and "--short-timeouts keeps up" in remarks


@pytest.mark.parametrize(
    ("driver", "has", "cost"),
    [
        ("libpq", "&connect_timeout=2&tcp_user_timeout=1000&keepalives_idle=1&", "a COPY waits for a lock"),
        ("pgx", "&connect_timeout=1", "a context with a deadline"),
        ("jdbc", "&connectTimeout=1&socketTimeout=2&", "socketTimeout=2 ends"),
        ("npgsql", ";Timeout=1;Command Timeout=2;Cancellation Timeout=-1;", "also a longer statement"),
    ],
)
def test_short_timeouts_come_with_their_cost(prod, driver, has, cost):
    configure(prod)
    found, remarks = printed(prod, driver, "--short-timeouts")
    assert has in found and cost in remarks and "keeps up" not in remarks


def test_short_timeouts_leave_a_single_proxy_time_to_find_the_primary(prod):
    configure(prod, virtual_address="192.0.2.50")
    assert "&connect_timeout=10&tcp_user_timeout=1000&" in printed(prod, "libpq", "--short-timeouts")[0]
    assert printed(prod, "libpq")[1] == ""


@pytest.mark.parametrize(
    ("words", "has", "lacks"),
    [
        (("libpq",), "@192.0.2.50:5000/shop?sslmode=require&connect_timeout=10&", "target_session_attrs"),
        (("libpq", "-r", "replica"), "@192.0.2.50:5001/", "target_session_attrs"),
        (("libpq", "--sslrootcert", "/my ca.crt"), "sslmode=verify-full&sslrootcert=/my%20ca.crt&", "require"),
        (("jdbc", "--pooler"), "prepareThreshold=0", "targetServerType"),
        (("jdbc", "--no-pooler"), "//192.0.2.50:5000/", "prepareThreshold"),
        (("rails", "--pooler"), "prepared_statements: false", "target_session_attrs"),
        (("django", "--pooler"), "'PORT': '6432',\n        'DISABLE_SERVER_SIDE_CURSORS': True", "target_session_attrs"),
        (("pgx", "--pooler"), "default_query_exec_mode=exec", "keepalives"),
        (("npgsql", "--pooler"), "No Reset On Close=true", "Target Session"),
        (("node",), "@192.0.2.50:5000/shop?sslmode=no-verify&query_timeout=30000", "connect_timeout"),
        (("jdbc", "--host", "2001:db8::50", "--sslrootcert", "ca"), "//[2001:db8::50]:5000/", "verify-full"),
        (("node", "--host", "2001:db8::50"), "?host=2001%3Adb8%3A%3A50&", "192.0.2"),
        (("node", "--host", "db.example.org", "--pooler"), "@db.example.org:6432/", "192.0.2"),
    ],
)
def test_with_an_address_the_string_names_it_alone(prod, words, has, lacks):
    configure(prod, virtual_address="192.0.2.50", pooler=True)
    found, remarks = printed(prod, *words, *SHOP)
    assert has in found and lacks not in found and "again" not in remarks


@pytest.mark.parametrize("driver", connection_strings.DRIVERS)
def test_a_pooler_changes_no_string_unless_it_is_asked_for(prod, driver):
    configure(prod, virtual_address="192.0.2.50")
    without_pooler = printed(prod, driver, *SHOP)
    configure(prod, virtual_address="192.0.2.50", pooler=True)
    assert printed(prod, driver, *SHOP) == printed(prod, driver, *SHOP, "--no-pooler") == without_pooler
    string, remarks = printed(prod, driver, *SHOP, "--pooler")
    assert "6432" in string and "Gained: " in remarks and "Lost: " in remarks and driver in remarks.lower()


def test_a_pooler_without_the_reset_is_said_to_mix_its_clients(prod):
    configure(prod, pooler=True)
    assert "twice the processor time" in printed(prod, "pdo", "--pooler")[1]
    prod.put("config", {**prod.get("config"), "pooler_reset": "pending"})
    assert "the wrong rows" in printed(prod, "pdo", "--pooler")[1]


@pytest.mark.parametrize(
    ("proxy", "words", "why"),
    [
        ({}, "--for libpq", "prod has no pooler"),
        ({"pooler": False}, "--for libpq", "prod has no pooler"),
        ({"pooler": True}, "--for libpq -r replica", "only to the primary"),
        ({"pooler": True}, "--for libpq --no-pooler", "contradicts"),
        ({"pooler": True}, "", "--pooler needs --for"),
    ],
)
def test_a_pooler_that_cannot_be_had_is_refused(prod, proxy, words, why):
    configure(prod, **proxy)
    result = prod.run("dsn", "--pooler", *words.split())
    assert (result.exit_code, result.stdout) == (2, "") and why in result.stderr


def test_frameworks_get_several_hosts_in_their_own_form(prod):
    configure(prod)
    hosts, ports = "192.0.2.1,192.0.2.2,2001:db8::3", "5432,5432,5432"
    django = ast.literal_eval(printed(prod, "django", *SHOP)[0].removeprefix("DATABASES = "))["default"]
    assert (django["HOST"], django["PORT"], django["OPTIONS"]["target_session_attrs"]) == (hosts, ports, "read-write")
    rails = yaml.safe_load(printed(prod, "rails", *SHOP)[0])["production"]
    assert (rails["host"], rails["port"], rails["connect_timeout"]) == (hosts, ports, 13)
    assert printed(prod, "pdo", *SHOP)[0].startswith(f"pgsql:host={hosts};port={ports};dbname=shop;user=shop;target_")
    assert printed(prod, "sqlalchemy", *SHOP)[0].startswith(
        f"postgresql://shop@/shop?host={quote(hosts, ',')}&port={ports}&"
    )
    string, remarks = printed(prod, "asyncpg", *SHOP)
    assert string == f"postgresql://shop@{ALL}/shop?target_session_attrs=read-write&sslmode=require"
    assert "one timeout for all hosts" in remarks and "--virtual-address" in remarks


def test_without_an_address_any_proxy_will_do(prod):
    configure(prod, pooler=False)
    assert printed(prod, "pgx")[0] == "postgresql://192.0.2.1:5000,192.0.2.2:5000/?sslmode=require&connect_timeout=3"


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("--for", "node"), "--virtual-address"),
        (("--for", "jdbc", "--host", "lb"), "has no proxies"),
        (("--for", "jdbc", "-r", "any"), "follows a role"),
        (("--for", "pdo", "--database", "a;b"), "PGDATABASE"),
        (("--database", "shop"), "--database needs --for"),
    ],
)
def test_a_string_that_would_not_follow_the_primary_is_refused(prod, words, why):
    configure(prod)
    result = prod.run("dsn", *words)
    assert (result.exit_code, result.stdout) == (2, "") and why in result.stderr


def test_in_kubernetes_a_role_is_reached_by_its_service(prod, monkeypatch):
    configure(prod)
    monkeypatch.setattr(Store, "services", lambda self, budget: {"primary": ("prod.db.svc", 5432)})
    assert prod.run("dsn").stdout == "host=prod.db.svc port=5432\n"
    assert prod.run("dsn", "--member", "b").stdout == "host=192.0.2.2 port=5432\n"
    assert printed(prod, "pgx") == ("postgresql://prod.db.svc:5432/?sslmode=require&connect_timeout=3", "")
    assert ALL in printed(prod, "pgx", "-r", "replica")[0]


def test_names_stay_names():
    odd = Destination((("2001:db8::1", 5000),), database="a/b?c", username="d@e;f", password='g:h&"i')
    read = parse_dsn(connection_strings.DRIVERS["libpq"](odd))
    assert [read[key] for key in ("host", "dbname", "user", "password")] == ["2001:db8::1", "a/b?c", "d@e;f", 'g:h&"i']
    assert ';Username="d@e;f";Password="g:h&""i";' in connection_strings.DRIVERS["npgsql"](odd)


def test_names_stay_names_in_the_files_of_frameworks():
    name = "a b'c\"d\\e<%= f %>#ö?"
    odd = Destination((("2001:db8::1", 5000),), database=name, username=name)
    django, rails, pdo, sqlalchemy = (
        connection_strings.DRIVERS[each](odd) for each in ("django", "rails", "pdo", "sqlalchemy")
    )
    assert ast.literal_eval(django.removeprefix("DATABASES = "))["default"]["NAME"] == name
    assert yaml.safe_load(rails)["production"]["database"] == name and "<%" not in rails
    assert parse_dsn(pdo.removeprefix("pgsql:").replace(";", " "))["dbname"] == name
    assert parse_dsn(sqlalchemy)["dbname"] == name


def test_doctor_names_a_pooler_that_pg_hba_has_lost():
    proxy = Proxy(HOSTS, pooler=True)
    config = access.with_proxy({"postgresql": {"pg_hba": ["host all all samenet md5"]}}, Proxy(), proxy)

    def problems(names, config):
        cluster = Cluster(
            "prod", members=tuple(map(Member, names)), settings=settings_document.read(config)[0], config=config
        )
        return [fact.problem for fact in doctor.check_settings(proxy, cluster)]

    assert problems("ab", config) == []
    config["postgresql"]["pg_hba"].pop(0)
    assert problems("ab", config) == ["the cluster's settings do not match its poolers"]
