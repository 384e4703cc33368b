"""upgrade: what is read becomes findings, each with its way and its remedy."""

import json
from dataclasses import replace
from typing import Any

import pytest

from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import Member, MemberName, RejectedParameter
from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Cluster, Leader, Revision
from pgctl.primitives.errors import Failure
from pgctl.upgrade.cli import checks, command, databases, etcd, major
from pgctl.upgrade.cli.reading import Database, Reading, Row, StuckArchive
from pgctl.upgrade.host_report import PLUGINS_PARAMETER, HostReport, write_host_report
from pgctl.upgrade.objects import Method
from tests.unit.cli.fake_cluster import BUDGET, OPTIME, FakeCluster
from tests.unit.cli.troubles import run_command
from tests.unit.upgrade.cli.installations import ASKED, etcd_installed, installed, restarts

GB = 1024**3
HOST = HostReport("/pg/17/bin", 170005, ("/pg/17/bin",), 9 * GB, True, {"hstore": "1.8"}, pg_upgrade="", fixed="")
CLEAR = Reading("prod", 17, "a", 150014, "logical", 5 * GB, (Database("shop", {}),), (), (), {"a": HOST, "b": HOST})


def shop(query: str, *rows: Row) -> dict[str, object]:
    return {"databases": (Database("shop", {query: rows}),)}


def b(**changes: Any) -> dict[str, object]:
    return {"hosts": {"a": HOST, "b": replace(HOST, **changes)}}


def test_an_archive_that_hangs_for_longer_is_no_new_cost() -> None:
    def announced(seconds: int):
        reading = replace(CLEAR, stuck_archive=StuckArchive("000000010000000000000007", seconds, False))
        return major.forecast_in_place(Cluster("prod"), reading, checks.obstacles(reading))

    assert "a does not archive its WAL: 000000010000000000000007 has waited for 6 s" in announced(6).warnings[0]
    assert announced(6).costs == announced(9).costs != ()


def test_an_upgrade_in_place_announces_its_wait_for_logical_consumers() -> None:
    def announced(reading: Reading) -> str:
        return " ".join(major.forecast_in_place(Cluster("prod"), reading, ()).steps)

    with_slot = replace(CLEAR, running=170004, to=18, **shop("logical-slot", Row("feed", "pgoutput, in use")))
    assert "up to 10 s for the consumers of the logical slots (feed)" in announced(with_slot)
    assert "consumers" not in announced(CLEAR)


def test_nothing_is_in_the_way() -> None:
    assert checks.obstacles(CLEAR) == ()
    assert command.render(CLEAR, ()).pretty == ("prod to PostgreSQL 17, live: no blockers, in place: no blockers",)


@pytest.mark.parametrize(
    ("changes", "check", "severity", "way", "words"),
    [
        (
            shop("replica-identity", Row('public."T"')),
            "replica-identity",
            "error",
            Method.LIVE,
            'ALTER TABLE public."T" REPLICA',
        ),
        (shop("incomparable", Row("t", "a json")), "replica-identity", "error", Method.LIVE, "ALTER TABLE t ADD pgctl_key"),
        (
            {"to": 18, **shop("generated", Row("t", "has a primary key"))},
            "replica-identity",
            "error",
            Method.LIVE,
            "'ALTER TABLE t REPLICA IDENTITY DEFAULT'",
        ),
        (
            shop("generated-keys", Row('public."T t"', "b")),
            "generated-key",
            "error",
            Method.LIVE,
            'UNIQUE (pgctl_key), REPLICA IDENTITY USING INDEX "public_T_t__pgctl_key"',
        ),
        (
            shop("unqualified-name", Row("f(int)", "g")),
            "unqualified-name",
            "error",
            Method.LIVE,
            "ALTER FUNCTION f(int) SET search_path",
        ),
        (
            shop("unqualified-in-maintenance", Row("f(int)", '"My.shop".t, lib."g.h"')),
            "unqualified-name",
            "error",
            Method.BOTH,
            'SET search_path = "My.shop", lib, public',
        ),
        (
            {"to": 16, **shop("unqualified-in-maintenance", Row("f()"))},
            "unqualified-name",
            "error",
            Method.LIVE,
            "but the func",
        ),
        (
            shop("event-trigger", Row("audit", "ENABLE ALWAYS")),
            "event-trigger",
            "error",
            Method.LIVE,
            "TRIGGER audit DISABLE",
        ),
        (
            shop("writable-setting", Row("ROLE app")),
            "writable-setting",
            "error",
            Method.LIVE,
            "ALTER ROLE app RESET default_",
        ),
        (b(format=2), "agent", "error", Method.BOTH, "install this release"),
        (
            shop("open-transaction", Row("7", "idle")),
            "open-transaction",
            "warning",
            Method.LIVE,
            "pg_terminate_backend(7)",
        ),
        (
            {"limits": {"max_wal_senders": (10, 3), "max_logical_replication_workers": (0, 0)}},
            "limit",
            "error",
            Method.LIVE,
            "-p max_logical_replication_workers=1",
        ),
        (shop("diverging-values", Row("factor of public.loans")), "stored-values", "warning", Method.LIVE, "--in-place"),
        (shop("large-object", Row("3")), "large-object", "error", Method.LIVE, "bytea"),
        (shop("unlogged", Row("public.t")), "unlogged", "warning", Method.LIVE, "ALTER TABLE public.t SET LOGGED"),
        (shop("prepared-transaction", Row("it's")), "prepared-transaction", "error", Method.BOTH, "ROLLBACK PREPARED $$it"),
        (shop("prepared-transaction", Row("a$b")), "prepared-transaction", "error", Method.BOTH, "a$b"),
        (
            shop("reg-column", Row("c of t", "regproc")),
            "reg-column",
            "error",
            Method.BOTH,
            "TABLE t ALTER COLUMN c TYPE text",
        ),
        (
            shop("database-collation", Row("shop", "2.31 became 2.36")),
            "collation",
            "warning",
            Method.BOTH,
            "--statement-timeout 0 -d shop -c 'REINDEX DATABASE",
        ),
        (
            shop("collations", Row('"de-x"', "1 became 2")),
            "collation",
            "warning",
            Method.BOTH,
            'ALTER COLLATION "de-x" REFRESH',
        ),
        (
            {"running": 170004, "to": 18, "kept_slots": {"feed"}, **shop("logical-slot", Row("feed", "pgoutput, in use"))},
            "logical-slot",
            "error",
            Method.LIVE,
            "drop_replication_slot($$feed$$)",
        ),
        (
            {"running": 170004, "to": 18, **shop("subscription", Row("feed"))},
            "subscription",
            "error",
            Method.LIVE,
            "afterwards",
        ),
        (
            shop("replica-trigger", Row('t1 on public."T"')),
            "replica-trigger",
            "error",
            Method.LIVE,
            'ALTER TABLE public."T" ENABLE TRIGGER t1',
        ),
        (shop("forced-policy", Row("public.t")), "forced-policy", "error", Method.LIVE, "NO FORCE ROW LEVEL SECURITY"),
        (shop("extensions", Row("postgis", "3.3")), "extension", "error", Method.BOTH, "install it there for PostgreSQL 17"),
        (shop("extensions", Row("hstore", "1.7")), "extension-version", "warning", Method.BOTH, "ALTER EXTENSION"),
        ({"databases": (Database("shop", {}, "no such role"),)}, "database", "warning", Method.BOTH, "-U"),
        (
            {"closed_databases": ("old",)},
            "closed-database",
            "error",
            Method.BOTH,
            'ALTER DATABASE "old" ALLOW_CONNECTIONS true',
        ),
        ({"stuck_archive": StuckArchive("00000002.history", 9, True)}, "archive", "warning", Method.BOTH, "archive_command"),
        ({"stuck_archive": "permission denied"}, "archive", "warning", Method.BOTH, "superuser"),
        ({"external_slots": ("backup",)}, "physical-slot", "warning", Method.BOTH, "begin again"),
        ({"wal_level": "replica"}, "wal-level", "error", Method.LIVE, "pgctl edit-config prod -p wal_level=logical"),
        ({"hosts": {"a": HOST, "b": "no route"}}, "host", "error", Method.BOTH, "pgctl status prod"),
        (
            {"hosts": {"a": HOST, "b": HostReport(looked_in=("/x",), free=GB * 9)}},
            "programs",
            "error",
            Method.BOTH,
            "install",
        ),
        (b(version=170004), "programs-apart", "warning", Method.BOTH, "newest"),
        ({"hosts": {"a": replace(HOST, free=4 * GB), "b": HOST}}, "disk", "error", Method.LIVE, "larger"),
        (b(fixed='"/data" is a volume of its own'), "volume", "error", Method.LIVE, "one directory higher"),
        (
            {"hosts": {"a": replace(HOST, fixed="it is so"), "b": HOST}},
            "volume",
            "error",
            Method.IN_PLACE,
            "while its server",
        ),
        (b(rejected=(RejectedParameter("x", "1", "unknown"),)), "parameter", "warning", Method.BOTH, "-p x=null"),
        (b(pg_upgrade="Checking x\nfound y"), "pg-upgrade", "error", Method.BOTH, "as it says there"),
        (
            b(pg_upgrade="Checking\nno pg_hba.conf entry"),
            "pg-upgrade",
            "error",
            Method.BOTH,
            "`local all all scram-sha-256`",
        ),
        (
            b(rejected=(RejectedParameter(PLUGINS_PARAMETER, "", "wal2json"),)),
            "output-plugin",
            "error",
            Method.BOTH,
            "-p output_plugin_libraries=pgoutput,test_decoding,wal2json",
        ),
        (b(refused=("TABLE t in shop: no",)), "definition", "error", Method.BOTH, "or drop it"),
        (b(marked=("shop",)), "row-type-mark", "error", Method.IN_PLACE, "later minor version of PostgreSQL 17"),
        (
            b(pg_upgrade=None, not_run=Failure("no socket", hint="Make one.")),
            "pg-upgrade-not-run",
            "warning",
            Method.BOTH,
            "Make one.",
        ),
    ],
)
def test_an_obstacle_has_its_way_and_its_remedy(
    changes: dict[str, Any], check: str, severity: str, way: Method, words: str
) -> None:
    reading = replace(CLEAR, **changes)
    (found,) = checks.obstacles(reading)
    assert (found.finding.check, found.finding.severity, found.method) == (check, severity, way)
    assert words in found.finding.remedy
    blocked = {each for each in (Method.LIVE, Method.IN_PLACE) if checks.blockers((found,), each)}
    assert blocked == (set() if severity == "warning" else {Method.LIVE, Method.IN_PLACE} if way is Method.BOTH else {way})
    assert f"  way:  {way}" in command.render(reading, (found,)).pretty


@pytest.mark.parametrize("query", ("subscription", "logical-slot"))
def test_before_17_pg_upgrade_loses_subscriptions_and_logical_slots(query: str) -> None:
    found = checks.obstacles(replace(CLEAR, **shop(query, Row("feed", "pgoutput, in use"))))
    assert [each.method for each in found] == [Method.BOTH]


def test_in_place_a_logical_slot_needs_a_consumer_and_a_setting() -> None:
    slots = (Row("feed", "pgoutput, not in use"), Row("more", "wal2json, in use"))
    databases = (Database("shop", {"logical-slot": slots, "idle-slot": slots}),)
    found = checks.obstacles(replace(CLEAR, running=170004, to=18, kept_slots={"feed"}, databases=databases))
    dropped, idle = (each.finding for each in found if each.method is Method.IN_PLACE)
    assert (idle.check, idle.evidence) == (
        "idle-slot",
        "feed (pgoutput, not in use)",
    ) and "drop_replication_slot($$feed$$)" in idle.remedy
    words = "-s slots.more.type=logical -s slots.more.database=shop -s slots.more.plugin=wal2json"
    assert (dropped.check, dropped.remedy) == ("dropped-slot", f"pgctl edit-config prod {words}")


def test_a_table_without_identity_is_told_once_with_what_mends_it() -> None:
    tables = {"replica-identity": (Row("plain"), Row("with_json")), "incomparable": (Row("with_json", "a json"),)}
    found = checks.obstacles(replace(CLEAR, databases=(Database("shop", tables),)))
    assert [each.evidence for each, _ in found] == ["plain", "with_json (a json)"]
    assert checks.obstacles(replace(CLEAR, **shop("generated", Row("t")))) == (), "before 18 they do no harm"


def test_the_script_runs_only_what_the_application_cannot_notice() -> None:
    """A column for a key comes from where the table inherits its others."""
    tables = {
        "replica-identity": (Row("plain"), Row("child")),
        "incomparable": (Row("child", "a json"), Row("alone", "a json")),
        "inheriting": (Row("child", "parent"), Row("parent", "parent")),
        "reg-column": (Row("old of acl", "aclitem[]"), Row("f of g", "regproc")),
        "replica-trigger": (Row('t on public."T"', "REPLICA"),),
        "forced-policy": (Row('"x\rDROP TABLE plain; --"'),),
        "unqualified-name": (Row("f()", "shop.g"),),
        "unqualified-in-maintenance": (Row("f()", "shop.g"),),
    }
    reading = replace(CLEAR, databases=(Database("shop", tables), Database("clear", {})))
    script = "\n".join(databases.fix_script(reading))
    assert [line for line in script.splitlines() if line and not line.startswith("--")] == [
        '\\connect "shop"',
        "SET lock_timeout = '2s';",
        "ALTER TABLE plain REPLICA IDENTITY FULL;",
    ]
    for statement, undo in {
        "ALTER TABLE g ALTER COLUMN f TYPE text": "ALTER TABLE g ALTER COLUMN f TYPE regproc USING f::regproc",
        'ALTER TABLE public."T" ENABLE TRIGGER t': 'ALTER TABLE public."T" ENABLE REPLICA TRIGGER t',
        "ALTER FUNCTION f() SET search_path = shop, public": "ALTER FUNCTION f() RESET search_path",
        "ALTER TABLE parent ADD IF NOT EXISTS pgctl_key bigserial; ALTER TABLE child ADD PRIMARY KEY (pgctl_key), "
        "REPLICA IDENTITY DEFAULT": "ALTER TABLE parent DROP IF EXISTS pgctl_key",
    }.items():
        assert script.count(f":\n--   {statement};\n-- To undo it:\n--   {undo};") == 1, script
    assert "because the table's owner sees and changes all rows" in script
    assert command.render(reading, checks.obstacles(reading)).pretty[-1].endswith("pgctl upgrade prod --check --to 17 --sql")
    assert "acl" in script and "acl" not in "".join(databases.fix_script(replace(reading, running=160004))), "16 changed it"


def test_a_full_disk_is_in_both_ways_and_many_names_are_counted() -> None:
    tables = tuple(Row(f"t{number}") for number in range(12))
    reading = replace(CLEAR, **shop("replica-identity", *tables), **b(free=1024**2))
    found = checks.obstacles(reading)
    assert [(each.check, way) for each, way in found] == [
        ("replica-identity", "live"),
        ("disk", "live"),
        ("disk", "in place"),
    ]
    assert found[0].finding.evidence.endswith("t9 and 2 more")


# --- minor versions ---------------------------------------------------------------------------------------------------


def test_only_servers_that_run_an_old_program_restart(prod: FakeCluster) -> None:
    installed(prod)
    assert "Nothing to do" in prod.run("upgrade").stdout and prod.run("upgrade", "--check").exit_code == 0
    installed(prod, "b")
    tried = prod.run("upgrade", "--check")
    assert tried.exit_code == 0 and "b will be restarted, and stream again." in tried.stdout
    assert "b: PostgreSQL 15.15 in /pg/15/bin is installed, and not running yet" in tried.stdout
    assert prod.run("upgrade").exit_code == 2 and restarts(prod) == [], "nobody was there to be asked"
    done = prod.run("upgrade", "--force")
    assert done.exit_code == 0 and "restarted, and streams again" in done.stdout, done.output
    assert restarts(prod) == ["b"]


def test_the_leader_is_the_last_and_hands_over_the_leader_lock(prod: FakeCluster) -> None:
    installed(prod, "a", "b", "c")
    steps = [" ".join(line.split()[:3]) for line in prod.run("upgrade", "--check").stdout.splitlines()]
    assert steps[3:6] == ["b will be", "c will be", "a will hand"]


def test_a_server_that_keeps_its_program_ends_the_upgrade(prod: FakeCluster) -> None:
    installed(prod, "b", "c", cured=False)
    done = prod.run("upgrade", "--force", "-f", "json")
    assert done.exit_code == 1 and restarts(prod) == ["b"]
    assert [(row["member"], row["result"]) for row in json.loads(done.stdout)] == [("b", "done"), ("b", "failed")]


@pytest.mark.parametrize("fault", ["silent", "lagging", "paused", "patroni", "alone", "strict"])
def test_nothing_restarts_while_a_standby_is_missing(prod: FakeCluster, fault: str) -> None:
    installed(prod, "a", "b")
    match fault:
        case "silent":
            prod.store.delete("members/c", budget=BUDGET)
            prod.put("status", {"optime": OPTIME, "retain_slots": ["a", "b", "c"]})
        case "lagging":
            prod.member("c", replication_state="in archive recovery")
        case "paused":
            prod.put("config", {"pause": True})
        case "patroni":
            prod.agent("c").answers[ASKED] = (501, "Server does not support this operation")
        case "strict":
            prod.put("config", {"synchronous_mode": True, "synchronous_mode_strict": True})
            prod.member("c", tags={"nosync": True})
        case "alone":
            prod.store.delete("members/b", budget=BUDGET)
            prod.store.delete("members/c", budget=BUDGET)
    words = {
        "silent": "c is unreachable", "lagging": "c does not stream", "paused": "maintenance mode",
        "patroni": "runs Patroni",
        "alone": "no standby", "strict": "writes would wait while b restarts",
    }  # fmt: skip
    refused, tried = prod.run("upgrade", "--force"), prod.run("upgrade", "--check")
    assert refused.exit_code == tried.exit_code == 1 and restarts(prod) == []
    assert words[fault] in refused.stderr and words[fault] in tried.stderr, refused.stderr


def test_consumers_that_the_new_programs_would_not_serve_are_named(prod: FakeCluster) -> None:
    host = HostReport("/pg/15/bin", 150019, ("/pg/15/bin",), restart_changes=True)
    refusing = replace(host, rejected=(RejectedParameter(PLUGINS_PARAMETER, "", "wal2json"),))
    for name in ("a", "b", "c"):
        prod.agent(name).answers[ASKED] = (200, write_host_report(refusing if name == "a" else host))
    refused = prod.run("upgrade", "--force")
    assert refused.exit_code == 1 and restarts(prod) == []
    assert "edit-config prod -p output_plugin_libraries=pgoutput,test_decoding,wal2json" in refused.stderr, refused.output


def test_etcd_restarts_after_the_servers_and_its_leader_last(prod: FakeCluster) -> None:
    installed(prod, "b")
    done = etcd_installed(prod, "a")
    tried = prod.run("upgrade", "--check")
    assert tried.exit_code == 0 and not done and restarts(prod) == []
    assert "a: etcd 3.5.16 installed, 3.4.23 running" in tried.stdout
    assert "w: an older etcd, and no agent" in tried.stdout, "a witness"
    assert tried.stdout.index("b will be") < tried.stdout.index("etcd on b will restart") < tried.stdout.index("etcd on a")
    upgraded = prod.run("upgrade", "--force")
    assert upgraded.exit_code == 0 and restarts(prod) == ["b"] and done == ["b", "c", "a"], upgraded.output
    assert "etcd on a was restarted, and runs version 3.5.16 now." in upgraded.stdout


def test_an_etcd_that_does_not_come_back_ends_the_upgrade(prod: FakeCluster) -> None:
    installed(prod)
    done = etcd_installed(prod, "a", c="etcd on b is unreachable")
    refused = prod.run("upgrade", "--force")
    assert refused.exit_code == 1 and "etcd on b is unreachable" in refused.stderr and not done
    done = etcd_installed(prod, "a", cured=False)
    failed = prod.run("upgrade", "--force")
    assert failed.exit_code == 1 and done == ["b"] and "still runs the former version" in failed.output


def test_wrong_usage_is_told_before_anything_is_read(prod: FakeCluster) -> None:
    for arguments in ("--in-place",), ("--check", "--to", "x"), ("--check", "--to", "9"):
        result = prod.run("upgrade", *arguments)
        assert result.exit_code == 2 and result.stderr, arguments
    assert not any(agent.asked for agent in prod.agents.values())


def test_no_session_on_the_leader_is_an_error_with_its_reason(prod: FakeCluster) -> None:
    prod.member("a", "primary", conn_url="postgres://127.0.0.1:9/postgres")
    result = prod.run("upgrade", "--check", "--to", "17", "--json")
    assert result.exit_code == 1 and "databases of a" in result.stderr and "refused" in result.stderr
    assert "databases of a" in json.loads(result.stdout)["error"]


def test_findings_are_objects_for_programs() -> None:
    reading = replace(CLEAR, wal_level="replica")
    output = command.render(reading, checks.obstacles(reading))
    (row,) = json.loads(json.dumps(output.value))
    assert list(row) == ["check", "severity", "member", "problem", "evidence", "risk", "remedy", "way"]


# --- what is kept of a former version ------------------------------------------------------------------------------------

KEPT = "/data/prod.pg15-20261218T140500"


def keeping(cluster: FakeCluster) -> None:
    for name in ("a", "b", "c"):
        report = write_host_report(HostReport("/pg/17/bin", 170005, ("/x",), kept=(KEPT,) if name == "a" else ()))
        cluster.agent(name).answers |= {ASKED: (200, report), ("DELETE", "/upgrade"): (200, "removed")}
    cluster.agent("c").answers[ASKED] = (503, "the server does not run")


def finished(cluster: FakeCluster) -> bool:
    return ("DELETE", "/upgrade") in {(verb, path) for verb, path, _ in cluster.agent("a").asked}


def test_what_is_kept_of_a_former_version_is_named_before_it_is_removed(
    prod: FakeCluster,
) -> None:
    """People are asked; a script that has always run it without --force goes on working."""
    keeping(prod)
    tried = prod.run("upgrade", "--finish", "--dry-run")
    assert tried.exit_code == 0 and f"a removes {KEPT}" in tried.stdout and not finished(prod)
    assert "c removes what it keeps, which is not known: the server does not run" in tried.stdout
    with prod.terminal("upgrade", "--finish") as terminal:
        terminal.until("Finish the upgrade of prod?")
        terminal.type("n\n")
        assert terminal.end() == 1 and KEPT in terminal.shown and not finished(prod)
    done = prod.run("upgrade", "--finish")
    assert done.exit_code == 0 and finished(prod), done.output


def test_extensions_get_their_new_version_also_where_a_failover_ended_the_rollback(prod: FakeCluster) -> None:
    keeping(prod)
    plan = {"to": 17, "way": "live", "step": "done", "leader": "b", "first": "c", "former": 15, "back_step": "given up"}
    prod.put("upgrade", plan)
    prod.member("a", "primary", conn_url="postgres://127.0.0.1:9/postgres")
    done = prod.run("upgrade", "--finish")
    assert done.exit_code == 0 and finished(prod) and "ALTER EXTENSION ... UPDATE" in done.stderr, done.output


# --- in place ---------------------------------------------------------------------------------------------------------


def state(*members: Member, step: Step = Step.DONE) -> Cluster:
    plan = UpgradePlan(17, step=step, leader="a", old="1", new="2")
    return Cluster("prod", leader=Leader(MemberName("a"), Revision(1)), members=members, upgrade=plan)


def member(name: str, role: str, timeline: int, streams: str | None = None) -> Member:
    return Member(MemberName(name), state="running", role=role, timeline=timeline, replication_state=streams)


def test_what_stands_in_the_way_in_place_is_named_before_anybody_is_asked() -> None:
    faulty = replace(CLEAR, **shop("reg-column", Row("t.c", "regproc")), wal_level="replica")
    plan = major.forecast_in_place(state(member("b", "replica", 1)), faulty, checks.obstacles(faulty))
    assert len(plan.problems) == 1 and "columns" in plan.problems[0], "wal_level is in the way of the live one alone"
    assert "copied to b: 5 GB, about 51 s" in plan.steps[-1] and not major.forecast_in_place(state(), CLEAR, ()).problems


def test_what_stands_in_the_way_of_a_live_upgrade_is_named_and_its_steps_are_told() -> None:
    faulty = replace(CLEAR, wal_level="replica")
    assert len(major.forecast_live(state(), faulty, checks.obstacles(faulty)).problems) == 1
    plan = UpgradePlan(17, LIVE, Step.PUBLISHED, "a", new_primary="b")
    found = state(member("a", "primary", 1), member("b", "replica", 1))._replace(upgrade=plan)
    assert list(major.describe(plan, found)) == ["b is converted to PostgreSQL 17, while a keeps serving clients."]
    assert list(major.describe(plan._replace(fault="it broke"), found)) == ["The upgrade is being given up: it broke"]
    copied = plan._replace(step=Step.FOLLOWING, copies=("c", "d"), copied=("c",))
    assert list(major.describe(copied, found)) == ["b runs PostgreSQL 17, and its data are copied to d."]


def test_a_live_upgrade_says_for_how_long_nobody_could_take_over() -> None:
    """With a copy of the new version for seconds, without one until all is copied; with two members before that, too."""
    leader, b_, c = member("a", "primary", 1), member("b", "replica", 1, "streaming"), member("c", "replica", 1, "streaming")
    three, room = state(leader, b_, c), replace(CLEAR, hosts=dict.fromkeys("abc", HOST))
    steps = major.forecast_live(three, room, ()).steps
    assert "Its data are copied to c, beside the old ones: 5 GB, about 51 s each at 100 MB/s." in steps
    assert steps[-2:] == (
        "Some seconds later it has a standby, c. Until then no member can take over.",
        "The new data are copied to a afterwards.",
    )  # fmt: skip
    assert not major.forecast_live(three, room, ()).problems
    strict = three._replace(settings=settings_document.read({"synchronous_mode": True, "synchronous_mode_strict": True})[0])
    assert "until that standby confirms" in (plan := major.forecast_live(strict, room, ())).writes.text and not plan.problems
    assert "synchronous_mode_strict" in major.forecast_in_place(strict, room, ()).problems[0]
    full = {name: replace(HOST, free=GB) for name in "bc"}
    crowded = replace(CLEAR, hosts={"a": HOST, **full})
    steps = major.forecast_live(three, crowded, ()).steps
    assert "copied to a, c" in steps[-1] and not any("beside" in step or "for a minute" in step for step in steps)
    assert [(each.check, each.severity, each.member) for each, _ in checks.obstacles(crowded)] == [
        ("disk", "warning", "b"), ("disk", "warning", "c"),
    ]  # fmt: skip
    steps = major.forecast_live(state(leader, b_), CLEAR, ()).steps
    assert (
        "Until it is promoted no member can take over from a: for a minute, or some." in steps
        and "copied to a:" in steps[-1]
    )


def test_who_can_make_room_for_the_new_version_gets_it() -> None:
    three = state(*(member(name, "replica", 1, "streaming") for name in "abc"))
    hosts = {"a": HOST, "b": replace(HOST, fixed="a volume"), "c": HOST}
    assert major.assign(three, replace(CLEAR, hosts=hosts)) == ("c", ())
    assert checks.obstacles(replace(CLEAR, hosts=hosts)) == ()


def test_only_a_standby_on_the_new_timeline_counts_as_back() -> None:
    """What the others say is from before the upgrade."""
    leader = member("a", "primary", 3)
    stale, back = member("b", "replica", 2, "streaming"), member("c", "replica", 3, "streaming")
    found = state(leader, stale, back)
    assert list(major.describe(found.upgrade, found)) == ["a accepts writes with PostgreSQL 17.", "c streams from a."]
    under_way = state(leader, stale, step=Step.UPGRADING)
    assert "Writes wait" in next(major.describe(under_way.upgrade, under_way))


def test_a_minor_upgrade_goes_by_the_answers_and_not_by_older_keys(prod: FakeCluster) -> None:
    installed(prod, "b")
    current = prod.get("members/c")
    positions = dict.fromkeys(("xlog_location", "receive_lsn", "replay_lsn"), OPTIME - 2_000_000)
    prod.put("members/c", current | positions | {"state": "starting"})
    assert prod.run("upgrade", "--check").exit_code == 0
    prod.member("c", state="stopped")
    prod.put("members/c", current)
    assert "c is stopped" in prod.run("upgrade", "--force").stderr and not restarts(prod)


def test_no_restart_is_announced_for_an_etcd_of_which_nothing_is_known() -> None:
    hosts = {"b": EtcdHost(problem="b: no answer")}
    assert (etcd.describe_steps(hosts), etcd.blockers(hosts)) == ((), ("b: no answer",))


@pytest.mark.parametrize(
    "fields",
    [{"pgctl": {"delayed_by": 3600}}, {"tags": {"nostream": True}, "lag": 16 * 1024**2}],
    ids=["delayed", "nostream"],
)
def test_a_minor_upgrade_does_not_wait_for_a_standby_that_is_not_to_stream(prod: FakeCluster, fields) -> None:
    installed(prod, "b", "c")
    prod.member("b", replication_state=None, **fields)
    done = run_command(prod, "upgrade --force")
    assert (done.code, restarts(prod)) == (0, ["b", "c"]) and "The server on b was restarted.\n" in done.stdout


@pytest.mark.parametrize(
    ("config", "fields"),
    [
        ({}, {"tags": {"nofailover": True}}),
        ({"synchronous_mode": True, "synchronous_cross_site": "local_only"}, {"site": "west"}),
    ],
)
def test_a_minor_upgrade_does_not_begin_if_no_standby_may_take_over(prod: FakeCluster, config, fields) -> None:
    installed(prod, "a", "b", "c")
    prod.put("config", {**prod.get("config"), **config})
    prod.put("sync", {"leader": "a"})
    prod.member("a", "primary", site="east")
    for name in "bc":
        prod.member(name, **fields)
    refused = prod.run("upgrade", "--force")
    assert (refused.exit_code, restarts(prod)) == (1, []) and "no standby may take over" in refused.stderr
    prod.put("status", {"optime": 1, "retain_slots": ["a", "b", "c", "d"]})
    assert "no standby that is up may take over" in prod.run("upgrade", "--force").stderr


def test_a_minor_upgrade_does_not_begin_if_its_switchover_would_lose_a_slot(prod: FakeCluster) -> None:
    installed(prod, "a", "b", "c")
    prod.put("status", {**prod.get("status"), "consumers": {"primary": "a", "timeline": 1, "logical": ["feed"]}})
    for name in "bc":
        prod.member(name, pgctl={"unready_slots": ["feed"]})
    assert prod.run("upgrade", "--check").exit_code == 1
    refused = prod.run("upgrade", "--force")
    assert (refused.exit_code, restarts(prod)) == (1, []) and "slots that no setting names (feed)" in refused.stderr
