"""For each check a state of the cluster in which it finds something. `messages_page` shows what it finds there."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from pgctl.config.reader import Problem
from pgctl.config.sections import RestSection
from pgctl.config.units import Unit
from pgctl.dcs.consul import health as consul_health
from pgctl.dcs.consul import lease as consul_lease
from pgctl.dcs.consul import rights as consul_rights
from pgctl.dcs.etcd3 import messages as etcd_messages
from pgctl.model.event_history.events import Event, EventHistory, Reported
from pgctl.model.features.backups import BackupState, RepositoryState, Run
from pgctl.model.features.upgrade import LIVE, Step, UpgradePlan
from pgctl.model.members.member import BackendCrashes, PendingParameter, Role
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.model.reports.partner import Link, Report, write_link
from pgctl.model.reports.peer_status import AccessProblem
from pgctl.model.settings.pair_setting import Address, Pair, Term
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_document import read as read_settings
from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.model.stored.cluster import Cluster, Status
from pgctl.model.stored.drains import Drain
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import StoreUnreachable
from pgctl.rest import schema
from pgctl.verdict.reading import Certificate, LocalAgent, LocalUnit, LoginProblem, Reading
from tests.unit.agent import site
from tests.unit.agent.site import END, GB

NOW = datetime(2030, 1, 31, 9, 30, tzinfo=UTC)
NAMES = ("db1", "db2", "db3")
HOSTS = {name: f"192.0.2.{place}" for place, name in enumerate(NAMES, 1)}


def cluster(leader="db1", names=NAMES, **changes) -> Cluster:
    return site.cluster(*names, leader=leader, **{"event_history": EventHistory(), **changes})


def read(stored=None, *, own=None, body=None, lost=(), **fields) -> Reading:
    """All members answer, except the `lost` ones. `own` and `body` map a name to further fields of its answer."""
    stored = stored or cluster()
    answers = []
    for member in stored.members:
        answer = site.answer(member, stored, **(own or {}).get(member.name, {})) | (body or {}).get(member.name, {})
        answer["pgctl"].pop("last_backup", None)
        status = schema.read_status(member.name, "" if member.name in lost else json.dumps(answer))
        answers.append(replace(status, problem="no answer within 3.0 s") if member.name in lost else status)
    return Reading("prod", NOW, stored, answers=tuple(answers), **fields)


def on(name, **own) -> Reading:
    """A healthy cluster in which one member publishes these fields."""
    return read(own={name: own})


def member(name, **changes) -> Cluster:
    return site.changed(cluster(), name, **changes)


def answering(name, **changes) -> Reading:
    reading = read()
    return replace(
        reading, answers=tuple(replace(each, **changes) if each.name == name else each for each in reading.answers)
    )


_TWO_NAMED_DB2 = [
    {"name": "db2", "state": "streaming", "client_addr": HOSTS["db2"], "pid": 4711, "slot": "db2"},
    {"name": "db2", "state": "streaming", "client_addr": "198.51.100.2", "pid": 4725, "slot": ""},
]
_AGENTS_LINES = (("ExecStart", "pgctl-agent"), ("KillMode", "process"), ("Restart", "always"))
_AGENTS_UNIT = LocalUnit(Unit("pgctl-agent", _AGENTS_LINES, True, True), is_own=True)
_PATRONIS_UNIT = Unit("patroni", (("EnvironmentFile", "-/etc/patroni_env.conf"), ("LimitNOFILE", "65536")))


def host(**fields) -> Reading:
    return read(host=LocalAgent("/etc/pgctl/pgctl.yaml", "prod", "db1", **fields))


_CONSUL_OF_FIVE = consul_health.judge(
    peers=[f"{HOSTS[name]}:8300" for name in NAMES],
    autopilot_rows=None,
    gossip_rows=[{"Addr": HOSTS["db1"], "Status": 1, "Tags": {"role": "consul", "port": "8300", "expect": "5"}}],
)


def consul(*names, lost="", health=Health.DOWN, why="Consul says that it has failed") -> Reading:
    servers = [DcsServer(name, f"{HOSTS[name]}:8300", Health.UP, members=(name,)) for name in names]
    servers = [server._replace(health=health, why=why) if server.name == lost else server for server in servers]
    return read(dcs=DcsServers("Consul", tuple(servers)))


def etcd(*names, lost="", size=0) -> Reading:
    members = (EtcdStatus(name, f"https://{HOSTS[name]}:2379", "timed out" * (name == lost), size=size) for name in names)
    return read(etcd_members=tuple(members))


def without_dcs(**body) -> Reading:
    error = StoreUnreachable("could not reach etcd", detail="192.0.2.1:2379: connection refused")
    return replace(read(body={"db1": body}), cluster=None, earlier_cluster=cluster(), store_error=error, own_etcd=True)


def trial(name, kind, target, message, **fields) -> Reading:
    return on(name, failed_trials=[{"trial": kind, "target": target, "message": message, **fields}])


def quote(subject, message, times=1):
    return [{"subject": subject, "message": message, "first": NOW.timestamp() - 90, "last": NOW.timestamp(), "times": times}]


def failed(name, subject, work, message, times=1) -> Reading:
    return on(name, quotes=[row | {"work": work} for row in quote(subject, message, times)])


def backups(location="s3://bucket/prod", **state) -> Reading:
    settings = Settings(postgresql={"backup_repository": location})
    return read(cluster(settings=settings, backup=BackupState(RepositoryState(location, **state))))


def proxies(**probe) -> Reading:
    stored = cluster(settings=Settings(proxy=Proxy(HOSTS)))
    return read(stored, own={name: {"proxy": {"leader": "db1", **probe}} for name in NAMES})


def paired(*, silent_for=0.0, writes=True, streams=True, forced=False, partner_term=0, **record) -> Reading:
    """The primary cluster of a pair, whose partner last answered that many seconds ago."""
    pair = Pair("id", "prod-dr", first=True)._replace(**record)
    own = Report("id", "prod", "db1", accepts_writes=writes, members=dict.fromkeys(NAMES, Address()))
    failure = "dr1: no answer within 2.0 s" if silent_for else ""
    link = Link(own, Report("id", "prod-dr", "dr1", Term(forced=forced), streams=streams), silent_for, failure)
    backup = BackupState(RepositoryState(partner_term=partner_term))
    return read(cluster(settings=Settings(pair=pair), backup=backup), own={"db1": {"pair": write_link(link)}})


def without_primary_cluster(silent_for) -> Reading:
    """The standby cluster of a pair."""
    settings = read_settings({"standby_cluster": {"host": "198.51.100.1"}})[0]._replace(pair=Pair("id", "prod-dr"))
    link = Link(Report("id", "prod", "db1"), Report("id", "prod-dr", "dr1", obstacle="prod-dr has no leader"), silent_for)
    following = site.changed(cluster(settings=settings), "db1", role=Role.STANDBY_LEADER)
    return read(following, own={"db1": {"pair": write_link(link)}})


def without_wal() -> Reading:
    following = cluster(settings=read_settings({"standby_cluster": {"host": "old.example"}})[0])
    return read(site.changed(following, "db1", role=Role.STANDBY_LEADER))


_BEHIND = Lsn(END - 2 * GB)
_UNREACHED = {"name": "db3", "address": "192.0.2.3:8008", "problem": "no answer within 2.0 s"}
_PAGE = [{"path": "base/5/16384", "block": 7}]
_CRASHES = BackendCrashes(2, NOW.timestamp())
_SUBSCRIPTION = {"db1": {"async_subscriptions": [{"database": "shop", "name": "orders"}]}}
_NO_PASSWORD = 'FATAL: password authentication failed for user "replicator"'
_PAUSED = EventHistory((Event("2030-01-31T09:00:00+00:00", "pause", by="alice@db1"),))
_PANIC = Event(
    "2030-01-31T02:10:00+00:00", "crash", "db2", why='PANIC: could not fsync file "base/5/16384": Input/output error'
)
_CANNOT_RESUME = "cannot read the DCS, and cannot lead without it, because db3 has WAL that db1 lacks"
_PENDING = (PendingParameter("max_connections", "100", "200"),)
_HALF_A_MINUTE_AHEAD = f"{NOW + timedelta(seconds=30):%a, %d %b %Y %H:%M:%S} GMT"

EXAMPLES: dict[str, tuple[Reading, ...]] = {
    "store": (without_dcs(),),
    "failsafe": (without_dcs(failsafe_mode_is_active=True),),
    "store-alarm": (read(cluster(alarms=(etcd_messages._ALARMS["NOSPACE"],))),),
    "split-brain": (read(body={"db2": {"role": "primary"}}),),
    "leader": (
        answering("db1", dcs_unseen_for=14.0, report=MemberReport(cluster_unlocked=True)),
        read(cluster(leader=None, names=NAMES[1:], event_history=EventHistory(reported=Reported("db1")))),
        read(member("db1", state="stopped"), body={"db1": {"state": "stopped"}}),
        without_dcs(role="replica", xlog={}, pgctl={"rule": "cut.52", "wait": {"reason": _CANNOT_RESUME}}),
    ),
    "probe": (
        on("db1", probe={"failure": "disk", "why": "its disk does not complete writes", "for_s": 12}),
        on("db1", probe={"busy": "FATAL: sorry, too many clients already"}),
    ),
    "proxy": (proxies(unreached=["db3"]), proxies(dead=[HOSTS["db2"]])),
    "virtual-address": (
        read(
            cluster(settings=Settings(proxy=Proxy(HOSTS, "192.0.2.50"))),
            own={name: {"holds_address": True} for name in NAMES[:2]},
        ),
    ),
    "commits": (
        on("db1", standbys_needed=1),
        without_dcs(failsafe_mode_is_active=True, cluster_unlocked=True, pgctl={"commits_stalled_s": 12}),
    ),
    "next-start": (failed("db1", "files", "server", 'private key file "/etc/ssl/db.key" has group or world access'),),
    "subscription-worker": (
        failed("db1", "subscription", '"orders" of the database "shop"', "a logical replication worker has exited", 3),
    ),
    "script": (failed("db2", "script", "on_start", "the on_start script failed with status 2: Operation not permitted"),),
    "task": (failed("db1", "task", "resume the pooler 192.0.2.20:6432", "Connection refused", 9),),
    "job": (
        failed("db2", "request", "reinitialize", "could not clone: No space left on device"),
        failed("db2", "method", "wal_g", "the command of the method wal_g ended with status 1: no backups found"),
    ),
    "crash": (
        on("db1", quotes=quote("crash", "LOG: server process was terminated by signal 9: Killed", 3)),
        read(site.changed(member("db1", backend_crashes=_CRASHES), "db2", backend_crashes=_CRASHES)),
    ),
    "recent-crash": (read(cluster(event_history=EventHistory((_PANIC,)))),),
    "checksum": (read(own={"db3": {"damaged_pages": _PAGE}, "db1": {"sound_pages": _PAGE}}),),
    "wraparound": (
        on("db1", wraparound={"xid_age": 1_200_000_000, "database": "shop", "holder": "transaction", "holder_name": "4711"}),
    ),
    "successor": (read(cluster(names=NAMES[:1])),),
    "standby": (
        read(cluster(names=NAMES[:2], status=Status(END, retain_slots=("db3",)))),
        read(
            member("db3", replication_state=None),
            own={"db3": {"quotes": quote("server", "FATAL: could not connect to the primary server", 31)}},
        ),
        read(member("db3", receive_lsn=_BEHIND, replay_lsn=_BEHIND)),
    ),
    "agent-link": (read(own={"db1": {"unreached_agents": [_UNREACHED]}, "db3": {"agent_uptime_s": 600}}),),
    "agent": (
        read(lost=("db3",)),
        answering("db3", report=NO_REPORT, refused=True, problem="answered 401", access_problem=AccessProblem.PASSWORD),
    ),
    "replay": (read(member("db3", replay_lsn=_BEHIND)),),
    "vote": (
        etcd(*NAMES, lost="db3"),
        etcd("db1"),
        etcd("db1", "db2"),
        etcd(*NAMES, size=1700 * 1024**2),
        consul(*NAMES, lost="db3"),
        consul(*NAMES, lost="db3", health=Health.IN_DOUBT, why="Consul's autopilot calls it unhealthy"),
    ),
    "quorum": (consul("db1"), consul("db2", "db3"), consul("db2")),
    "store-mismatch": (read(dcs=_CONSUL_OF_FIVE),),
    "standby-name": tuple(
        read(cluster(settings=Settings(synchronous_mode=mode)), own={"db1": {"senders": _TWO_NAMED_DB2}})
        for mode in (SyncMode.ON, SyncMode.OFF)
    ),
    "local-commits": (
        read(
            cluster(
                settings=Settings(synchronous_mode=SyncMode.ON),
                sync=SyncState("db1", ("db2",)),
                status=Status(END, local_commits="the database shop"),
            )
        ),
    ),
    "disk": (
        on("db3", disk={"data": {"free": 40 * GB, "total": 500 * GB}}),
        on("db3", volumes=[{"place": "log", "path": "/var/log/postgresql", "free": GB, "total": 50 * GB}]),
    ),
    "disk-filling": (on("db1", disk={"data": {"free": 90 * GB, "total": 500 * GB, "full_in_s": 4 * 3600}}),),
    "limit": (
        on("db1", limits=[{"parameter": "max_wal_senders", "used": 9, "most": 10}]),
        on("db1", limits=[{"parameter": "max_slot_wal_keep_size", "used": 9 * GB, "most": 10 * GB, "holder": "db3"}]),
    ),
    "slot": (read(cluster(status=Status(END, {"feed": END - 20 * GB}))),),
    "undeclared-slot": (on("db1", undeclared_slots=[{"name": "barman", "type": "physical", "active": True, "kept": True}]),),
    "unknown-receiver": (on("db1", senders=[_TWO_NAMED_DB2[1] | {"name": "walreceiver"}]),),
    "missing-member": (
        read(cluster(names=NAMES[:2]), etcd_members=tuple(EtcdStatus(name, "", expects_server=True) for name in NAMES)),
    ),
    "archive": (on("db1", archive_failure="000000030000000A00000001"),),
    "backup": (
        backups(last_attempt=Run("full", "db1", error="the repository is full")),
        read(member("db1", archive_problems=("there is no base backup",))),
    ),
    "backup-key": (backups("azure://backups/prod", key_expires_at=read().now.timestamp() + 2 * 86400),),
    "backup-risk": (backups(member_errors={"db3": "pgbackrest is not installed"}),),
    "no-backups": (read(),),
    "login": (
        host(
            logins=(LoginProblem("postgresql.authentication.replication", "replicator", "the server of db2", _NO_PASSWORD),)
        ),
    ),
    "configuration": (host(faults=(Problem("restapi.certfile", "cannot be read"),)),),
    "certificate": (host(certificates=(Certificate("restapi.certfile", "/etc/pgctl/host.crt", NOW + timedelta(days=9)),)),),
    "maintenance": (read(cluster(settings=Settings(pause=True), event_history=_PAUSED)),),
    "drain": (read(cluster(drains={"db3": Drain("root@db1", NOW.timestamp() - 7200, NOW.timestamp() - 3600, True)})),),
    "unfit": (read(body={"db3": {"watchdog_failed": True}}),),
    "database": (trial("db3", "database", "shop", "FATAL: database locale is incompatible with operating system"),),
    "untried": (on("db3", untried_databases=250), trial("db3", "untried", "shop", "FATAL: no pg_hba.conf entry")),
    "library": (trial("db3", "library", "$libdir/postgis-3", "No such file or directory"),),
    "replication-login": (trial("db3", "replication-login", "db2", _NO_PASSWORD, sqlstate="28P01", role="replicator"),),
    "rewind-login": (trial("db1", "rewind-login", "db2", "connection refused", role="postgres"),),
    "data-file": (on("db1", obstacles=[{"path": "core.4711", "reason": "permission denied", "stops_clone": True}]),),
    "hand-edit": (
        on(
            "db1",
            edits=[
                {"path": "postgresql.conf", "added": ["work_mem = 64MB"], "key": "parameters", "values": ["work_mem=64MB"]}
            ],
        ),
    ),
    "collation": (
        read(own={"db1": {"collations": {"en_US.UTF-8": "2.36"}}, "db3": {"collations": {"en_US.UTF-8": "2.41"}}}),
        read(
            cluster(settings=read_settings({"standby_cluster": {"host": "old.example"}})[0]),
            own={"db1": {"answers_differ": True}},
        ),
    ),
    "subscription": (read(cluster(settings=Settings(synchronous_mode=SyncMode.ON)), own=_SUBSCRIPTION),),
    "unlogged": (on("db1", unlogged_tables=["shop.public.carts"]),),
    "scheduled-switchover": (read(cluster(failover_request=FailoverRequest("db1", "db4", NOW + timedelta(days=1)))),),
    "pair-waits": (paired(silent_for=40.0, writes=False),),
    "primary-cluster": (without_primary_cluster(40.0), without_primary_cluster(0.0)),
    "pair-link": (paired(silent_for=40.0),),
    "pair-promoted": (paired(silent_for=90.0, partner_term=4),),
    "pair-terms": (paired(forced=True),),
    "pair-names": (paired(members={"db2": Address()}),),
    "pair-proxies": (paired(leader="dr1", proxy=Proxy({"dr1": "198.51.100.1"})),),
    "remote-primary": (without_wal(),),
    "standby-cluster": (paired(streams=False),),
    "notify": (on("db1", alerts={"failure": "the webhook answered 404"}),),
    "open-api": (read(member("db1", warnings=(RestSection(listen_host="192.0.2.1").warning,))),),
    "upgrade": (read(cluster(upgrade=UpgradePlan(17, LIVE, Step.FOLLOWING, "db1", new_primary="db3", former=15))),),
    "way-back": (
        read(
            cluster(
                upgrade=UpgradePlan(
                    17,
                    LIVE,
                    Step.DONE,
                    "db3",
                    fault="a table was changed",
                    new_primary="db1",
                    former=15,
                    rollback_member="db3",
                )
            )
        ),
    ),
    "pooler": (
        host(
            pooler_logins=(
                LoginProblem("postgresql.authentication.pooler", "pooler", "the pooler 192.0.2.1:6432", "", True),
            )
        ),
    ),
    "second-unit": (host(units=(_AGENTS_UNIT, LocalUnit(Unit("patroni", is_enabled=True)))),),
    "unit-settings": (
        host(units=(_AGENTS_UNIT, LocalUnit(_PATRONIS_UNIT, frozenset({"PGBACKREST_REPO1_CIPHER_PASS"})))),
        host(units=(LocalUnit(Unit("patroni", (*_AGENTS_LINES, ("NotifyAccess", "all")), True, True)),)),
    ),
    "lock-delay": (
        read(failover_delay=consul_rights.TOKEN_LACKS_RIGHT),
        read(failover_delay=consul_rights.LEADER_HAS_DELAY),
        read(failover_delay=consul_lease.overlong_session({"TTL": "10s"}, 9)),
    ),
    "rewind": (
        on("db3", can_rewind=False),
        trial("db3", "rewind", "db1", "fe_sendauth: no password supplied", role="postgres"),
    ),
    "clock": (answering("db3", date=_HALF_A_MINUTE_AHEAD),),
    "restart": (read(member("db3", pending_restart=True, pending_restart_reason=_PENDING)),),
    "reload": (on("db3", needs_reload=True),),
    "unfinished": (
        on("db2", unfinished_commands={"rotate passwords": 900}),
        on("db2", unfinished_commands={"rotate ca": 5}),
        read(unfinished_here=("join",)),
    ),
    "memory": (
        read(
            cluster(settings=Settings(postgresql={"parameters": {"shared_buffers": "32GB"}})),
            own={"db3": {"memory": 16 * GB}},
        ),
    ),
    "parameters": (
        read(
            own={
                "db1": {"result_parameters": {"timezone": "asia/tokyo"}},
                "db3": {"result_parameters": {}, "answers_differ": True},
            }
        ),
        host(server_parameters={"db1": {"work_mem": ("64MB", True)}, "db2": {"work_mem": ("4MB", False)}}),
    ),
    "alter-system": (failed("db1", "parameter", "max_connections", "a restart would not change max_connections to 80"),),
    "server-bugs": (read(body={name: {"server_version": 170002} for name in NAMES}),),
    "server-version": (read(body={name: {"server_version": 170006 if name == "db3" else 170005} for name in NAMES}),),
    "outdated-proxy": (on("db3", replaced_proxies=["pgbouncer"]),),
    "outdated-server": (on("db3", new_binaries=True),),
    "unsupported-agent": (on("db3", version="1.0.1.dev20261230232455+gca0419b0"),),
    "agent-version": (
        read(
            own={name: {"version": "1.0.2" if name == "db3" else "1.0.1"} for name in NAMES},
            body={name: {"patroni": {"version": "4.1.0"}} for name in NAMES},
        ),
    ),
    "outdated-agent": (on("db3", version="1.0.1", installed="1.0.2"),),
    "settings": (read(cluster(config={"loop_wiat": 3})),),
    "local-settings": (
        host(faults=(Problem("bootstrap.ttl", "has no effect here: it belongs to bootstrap.dcs", error=False),)),
    ),
}
"""The id of each check → the states in which it finds something."""
