"""An agent's REST API over real sockets, and the states of a cluster that its page has to show."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from pgctl.agent.api.server import RestServer
from pgctl.config.sections import RestSection
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, View
from pgctl.model.event_history.events import Event, EventHistory, WriteDowntime
from pgctl.model.members.member import Member, MemberName, PendingParameter
from pgctl.model.server.server_state import DiskSpace, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Instant, Wall
from tests.unit.agent import snapshots
from tests.unit.agent.all_handlers import HANDLERS
from tests.unit.agent.fakes import rest_services

CLOCK = SystemClock()
LOCAL = RestSection(listen_host="127.0.0.1", listen_port=0)
GB = 1024**3
END = Lsn(40 * GB)


class Agent:
    """Its API, the state that it answers from, and the other members."""

    def __init__(self, section: RestSection = LOCAL, name: str = "a") -> None:
        self.host = replace(snapshots.host(), name=MemberName(name))
        services = rest_services(self.host)
        self.state, self.members = services.published_state, services.client
        self.orders, self.wakeup = services.command_queue, services.wakeup
        self.server = RestServer(section, services, handlers=HANDLERS)
        self.server.start()
        self.address = f"127.0.0.1:{self.server.ports[0]}"

    def sees(
        self,
        cluster: Cluster | None,
        reason: str = "leader b",
        *,
        server: ServerState | None = None,
        answers: Mapping[str, object] | None = None,
        ago: float = 0.0,
        problem: str = "",
        **vacancy: object,
    ) -> None:
        """A cycle, `ago` seconds ago. Without `answers` all other members answer, as the cluster has them."""
        if answers is None and cluster is not None:
            answers = {each.name: answer(each, cluster) for each in cluster.members if each.name != self.host.name}
        self.members.answers = dict(answers or {})
        kept, now = Memory().put(Vacancy(former_leader="b")._replace(**vacancy)), CLOCK.now() - ago
        view = View(
            Instant(now), Wall(CLOCK.wall() - ago), self.host, server or snapshots.standby(), cluster, problem, memory=kept
        )
        decision = Decision("follow.90", "follow it", reason, (), kept, Instant(now + 10))
        self.state.set_decision(view, decision)

    def stop(self) -> None:
        self.server.stop()
        self.wakeup.close()


def answer(member: Member, cluster: Cluster, **own: object) -> dict[str, object]:
    """What a member says of itself for people."""
    leads, end = member.name == cluster.leader_name, cluster.status.optime
    replayed = member.replay_lsn or member.xlog_location or end
    position = (
        {"location": end} if leads else {"received_location": member.receive_lsn or end, "replayed_location": replayed}
    )
    behind = end - replayed
    lag = [] if leads else [[age, round(behind * (1 + age % 40 / 50)), round(behind / 2e7)] for age in range(600, 0, -10)]
    kept = {"size": 48 * 1024**2, "slot": "c"} if leads else None
    streaming = (each for each in cluster.members if each.replication_state == "streaming" and each != member)
    senders = [{"name": each.name, "state": "streaming"} for each in streaming]
    backup = {"last_backup": CLOCK.wall() - 7 * 3600} if leads else {}
    return {
        "state": member.state,
        "role": ("standby_leader" if member.role == "standby_leader" else "primary") if leads else "replica",
        "xlog": position,
        "timeline": 3,
        **({"replication_state": member.replication_state} if member.replication_state else {}),
        "pgctl": {
            "disk": {"data": {"free": 310 * GB, "total": 500 * GB}},
            "lag": lag,
            **({"wal_kept": kept, "senders": senders} if leads else {}),
            **backup,
            **own,
        },
    }


def at(ago: float) -> str:
    return datetime.fromtimestamp(CLOCK.wall() - ago, UTC).isoformat(timespec="milliseconds")


def event_history(leader: str, *names: str) -> EventHistory:
    """A young cluster's, with a failover an hour ago."""
    joined = [Event(at(90000 + place), "joined", name) for place, name in enumerate((*names, *names, *names))]
    failover = Event(
        at(3700), "failover", leader, names[-1], leader, 3, refused=WriteDowntime(0.3, 2.1), why="the leader is gone"
    )
    started = [Event(at(1200), "settings", leader, why="max_connections 100 -> 200", by="alice (from 127.0.0.1)")]
    return EventHistory((*joined, failover, *started), known=True)


def cluster(*names: str, leader: str | None, settings: Settings | None = None, **changes: object) -> Cluster:
    """Of these members, all well."""
    members = tuple(
        Member(
            MemberName(name),
            f"postgres://10.0.0.{place}:5432/postgres",
            f"http://10.0.0.{place}:8008/patroni",
            state="running",
            role="primary" if name == leader else "replica",
            replication_state=None if name == leader else "streaming",
            timeline=3,
            xlog_location=END,
            receive_lsn=None if name == leader else END,
            replay_lsn=None if name == leader else END,
        )
        for place, name in enumerate(names, 1)
    )
    held = None if leader is None else Leader(MemberName(leader), Revision(5))
    found = Cluster(
        "prod", held, members, "7000000000000000001", settings or Settings(), {"ttl": 30}, Status(END),
        event_history=event_history(leader or names[0], *names),
    )  # fmt: skip
    return found._replace(**changes)


def changed(found: Cluster, name: str, **changes: object) -> Cluster:
    members = tuple(each._replace(**changes) if each.name == name else each for each in found.members)
    return found._replace(members=members)


def own_standby(**changes: object) -> ServerState:
    """The server of the member whose page it is."""
    room = DiskSpace(290 * GB, 500 * GB, 290 * GB, 500 * GB)
    return replace(snapshots.standby(lsn=END, receive_lsn=END, replay_lsn=END, disk=room), **changes)


def own_primary(**changes: object) -> ServerState:
    room = DiskSpace(290 * GB, 500 * GB, 290 * GB, 500 * GB)
    return replace(snapshots.primary(), lsn=END, disk=room, **changes)


# --- states ---


def well(agent: Agent) -> None:
    agent.sees(cluster("a", "b", "c", leader="b"), server=own_standby())


def leader_lost(agent: Agent) -> None:
    """Its host is gone, and by the store it leads on."""
    found = cluster("a", "b", "c", leader="b")
    agent.sees(found, server=own_standby(), answers={"c": answer(found.members[2], found)})


def store_away(agent: Agent) -> None:
    """The leader's server is a standby already, for its lease is over."""
    found = cluster("a", "b", "c", leader="b")
    agent.sees(found, server=own_standby(), ago=50)
    demoted = {"role": "replica", "xlog": {"received_location": END, "replayed_location": END}}
    answers = {each.name: answer(each, found) | demoted for each in found.members if each.name != "a"}
    agent.sees(None, "", server=own_standby(), answers=answers, problem="127.0.0.1:2379: connection refused")


def leaderless(agent: Agent) -> None:
    """Standbys wait, for the one that was synchronous with the leader is gone too."""
    found = cluster("a", "c", leader=None, event_history=event_history("b", "a", "b", "c"))
    found = found._replace(status=Status(END, retain_slots=("b",)), failsafe={"b": "http://10.0.0.2:8008/patroni"})
    found = changed(found, "c", receive_lsn=Lsn(END - 3 * GB), replay_lsn=Lsn(END - 3 * GB))
    agent.sees(cluster("a", "b", "c", leader="b"), server=own_standby(), ago=95)
    server = own_standby(lsn=Lsn(END - 2 * GB), receive_lsn=Lsn(END - 2 * GB), replay_lsn=Lsn(END - 2 * GB))
    agent.sees(found, "2 GB behind the last leader", server=server, since=Instant(CLOCK.now() - 65))


def paused(agent: Agent) -> None:
    agent.sees(cluster("a", "b", "c", leader="b", settings=Settings(pause=True)), server=own_standby())


def alone(agent: Agent) -> None:
    agent.sees(cluster("a", leader="a"), server=own_primary())


def lagging(agent: Agent) -> None:
    """And a restart is pending, and the disk of another is nearly full."""
    found = cluster("a", "b", "c", "d", leader="b")
    found = changed(found, "c", replay_lsn=Lsn(END - 21 * GB), receive_lsn=Lsn(END - 20 * GB))
    waiting = (PendingParameter("shared_buffers", "128MB", "8GB"), PendingParameter("max_connections", "100", "200"))
    found = changed(found, "d", pending_restart=True, pending_restart_reason=waiting)
    answers = {each.name: answer(each, found) for each in found.members if each.name != "a"}
    full = {"data": {"free": 4 * GB, "total": 500 * GB}}
    answers["b"] = answer(found.members[1], found, disk=full, wal_kept={"size": 20 * GB, "slot": "c"})
    agent.sees(found, server=own_standby(), answers=answers)


LONG = tuple(f"postgresql-production-frankfurt-datacenter-{place}-rack-17-host-0{place}" for place in "123")


def long_names(agent: Agent) -> None:
    found = cluster("a", *LONG, leader=LONG[0])
    agent.sees(found, server=own_standby(), former_leader=LONG[0])


STATES = (well, leader_lost, store_away, leaderless, paused, alone, lagging, long_names)
