"""The input of the checks. Values only."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from pgctl.config.reader import Problem
from pgctl.config.sections import PostgresSection
from pgctl.config.units import Unit
from pgctl.model.event_history import events
from pgctl.model.failover import election, failover_outcome
from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.failover.failover_outcome import Outcome
from pgctl.model.overview import agent_advice, pictures
from pgctl.model.overview.pictures import Picture, Source
from pgctl.model.reports.dcs_servers import NOT_REPLICATED, DcsServer, DcsServers, FailoverDelay, Health
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import Failure, PgctlError, StoreUnreachable
from pgctl.primitives.units import show_duration
from pgctl.verdict.finding import Finding

MUCH_WAL = 1024**3
"""Bytes. This is PostgreSQL's default max_wal_size: a server keeps no more for itself."""
FRESH_POLL_S = 2.0
"""Seconds for which a poll of etcd's members counts as one that the caller has made itself."""


class Certificate(NamedTuple):
    """A certificate that this host's configuration names, and when it expires."""

    place: str
    path: str
    ends: datetime


class LoginProblem(NamedTuple):
    """A login of this host's agent that was refused, or that succeeded only with the previous password."""

    place: str
    """The role's key in the configuration."""
    role: str
    server: str
    refusal: str
    by_previous: bool = False


class LocalUnit(NamedTuple):
    """A systemd unit whose configuration file names the data directory of this host's member."""

    unit: Unit
    variables: frozenset[str] = frozenset()
    """The names of those that it sets."""
    is_own: bool = False
    """Its file is the one that was read."""


@dataclass(frozen=True, slots=True)
class LocalAgent:
    """An agent's configuration on this host, as far as this user may read it."""

    source: str
    scope: str
    name: str
    faults: tuple[Problem, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    postgres: PostgresSection | None = None
    """None if the configuration does not say where the server listens."""
    server_certificate: datetime | None = None
    """When the certificate that the server presents expires."""
    logins: tuple[LoginProblem, ...] = ()
    pooler_logins: tuple[LoginProblem, ...] = ()
    proxy_faults: tuple[Finding, ...] = ()
    """Where a client on this host does not get through the proxies."""
    server_parameters: Mapping[str, Mapping[str, tuple[str, bool]]] = field(default_factory=dict)
    """Member → parameter → its value, and whether another file than the agent's sets it."""
    units: tuple[LocalUnit, ...] = ()
    document: Mapping[str, object] = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class Reading:
    """Everything that was read. `answers` has each member that was asked, also those that did not answer."""

    scope: str
    now: datetime
    cluster: Cluster | None = None
    """None if the DCS did not answer, or is configured wrongly."""
    store_error: PgctlError | None = None
    answers: tuple[PeerStatus, ...] = ()
    host: LocalAgent | None = None
    etcd_members: tuple[EtcdStatus, ...] = ()
    """The members of etcd, if `pgctl setup` runs it on the cluster's own hosts."""
    listening: frozenset[str] = frozenset()
    """The agents of these members do not answer, and their servers do."""
    earlier_cluster: Cluster | None = None
    """The cluster as it was last known, while the DCS does not answer."""
    own_etcd: bool = False
    """The DCS that does not answer is the etcd that `pgctl setup` runs."""
    dcs_poll_age: float = 0.0
    """`etcd_members` or `dcs` were polled so many seconds ago."""
    failover_delay: FailoverDelay | None = None
    """Only `pgctl doctor` asks the DCS for it."""
    dcs: DcsServers = NOT_REPLICATED
    """The servers of the DCS, or why they are unknown, if there are no `etcd_members`."""

    @cached_property
    def picture(self) -> Picture:
        """What follows for each member from the DCS and the answers."""
        known = self.known_cluster or Cluster(self.scope)
        return pictures.draw(known, self.answers, self.listening, dcs_answers=self.cluster is not None)

    @cached_property
    def answer_by_name(self) -> Mapping[str, PeerStatus]:
        return {answer.name: answer for answer in self.answers}

    @property
    def is_denied(self) -> bool:
        """Whether the DCS has refused this caller's login. That says nothing of the members' logins."""
        return isinstance(self.store_error, StoreUnreachable) and self.store_error.is_denial

    @property
    def dcs_trouble(self) -> str:
        """Why there is no `cluster`, as the end of a sentence about the DCS."""
        return "denies access" if self.is_denied else "does not answer"

    @property
    def known_cluster(self) -> Cluster | None:
        return self.cluster or self.earlier_cluster

    @property
    def last_leader(self) -> str:
        """The leader, or the last one if there is none; empty if that is unknown."""
        return self.picture.last_leader

    @cached_property
    def statuses(self) -> Mapping[str, PeerStatus]:
        """Each member's answer, for the election. Its key stands in where the picture goes by that."""
        by_key = (each for each in self.picture.members.values() if each.source is Source.DCS)
        stored = {each.name: election.stored_status(each.member) for each in by_key if each.name not in self.in_doubt}
        return {**self.answer_by_name, **stored}

    @cached_property
    def in_doubt(self) -> Mapping[str, str]:
        """The standbys of which it is unknown whether they could take part in an election, each with the reason.

        A refused connection comes from a firewall, or from an agent that has ended. A standby needs no open port to take
        over, but with quorum commit it needs one to vote.
        """
        if self.cluster is None:
            return {}
        doubts = {}
        for name, answer in sorted(self.answer_by_name.items()):
            if name == self.cluster.leader_name or self.cluster.member(name) is None:
                continue
            if name in self.listening and (answer.unserved or self.cluster.sync.quorum or self._only_seems_behind(name)):
                doubts[name] = f"the server of {name} answers, and its agent does not"
            elif pictures.is_overdue(self.cluster, answer):
                doubts[name] = f"the agent of {name} has run no cycle for {show_duration(answer.report.looked_age_s or 0)}"
            elif self.cannot_read_dcs(answer):
                doubts[name] = f"{name} cannot reach the DCS"
        return doubts

    def _only_seems_behind(self, name: str) -> bool:
        """Returns whether the position in a standby's key, of unknown age, would keep it out of an election."""
        cluster = self.picture.cluster
        shown = self.picture.members[name]
        missing = cluster.status.optime - (shown.member.xlog_location or cluster.status.optime)
        return shown.lag.receive is None and missing > cluster.settings.maximum_lag_on_failover

    def cannot_read_dcs(self, answer: PeerStatus) -> bool:
        """Returns whether that member fails to read the DCS, although the caller has read it."""
        if self.cluster is None or not answer.report.cluster_unlocked:
            return False
        settings = self.cluster.settings
        if self.cluster.leader is None:  # it is right to know of no leader, so only the time tells
            return answer.dcs_unseen_for >= settings.loop_wait + settings.retry_timeout
        return answer.dcs_unseen_for > settings.loop_wait

    @cached_property
    def dcs_servers(self) -> DcsServers:
        """The servers of the DCS, whoever runs it. An earlier poll does not vouch for a host that is silent now."""
        dcs = DcsServers("etcd", tuple(map(_as_server, self.etcd_members))) if self.etcd_members else self.dcs
        if self.dcs_poll_age <= FRESH_POLL_S:
            return dcs
        silent = (each.name for each in self.picture.members.values() if each.source is Source.NONE)
        lost = {name for name in silent if name not in self.answer_by_name or not self.answer_by_name[name].unserved}
        doubted = (
            each._replace(health=Health.IN_DOUBT, why="its host does not answer")
            if each.health is Health.UP and each.is_lost_with(lost)
            else each
            for each in dcs.servers
        )
        return dcs._replace(servers=tuple(doubted))

    @property
    def dcs_hosts_in_doubt(self) -> tuple[str, ...]:
        """The hosts of the DCS's servers that may have been lost just now."""
        return tuple(server.place for server in self.dcs_servers.having(Health.IN_DOUBT))

    def failures(self, name: str, subject: Subject) -> list[ErrorMessage]:
        """Returns the failures of that kind which a member has published, the latest last."""
        wanted = self.answer_by_name[name].report.errors_about(subject) if name in self.answer_by_name else ()
        return sorted(wanted, key=lambda error: error.last)

    def agent_start_failure(self, name: str) -> ErrorMessage | None:
        """Returns why the agent of that member does not start, if it does not answer and the event history says so."""
        answers = name in self.answer_by_name and self.answer_by_name[name].answered
        event = (
            events.agent_start_failure(self.known_cluster.event_history, name)
            if self.known_cluster and not answers
            else None
        )
        if event is None:
            return None
        at = (json_values.timestamp(event.at)[0] or self.now).timestamp()
        failure = Failure.parse(event.failed)
        hint = failure.hint or "Fix the cause that the message names, and start the agent."
        return ErrorMessage(Subject.JOB, f"its agent could not start: {failure}", hint=hint, first=at, last=at)

    @cached_property
    def outcome(self) -> Outcome:
        """What happens if the leader fails now, or does since it has."""
        certain = {name: status for name, status in self.statuses.items() if name not in self.in_doubt}
        outcome = failover_outcome.if_leader_fails(self.picture.cluster, certain)
        doubted = {name: Blocker(Reason.UNREACHABLE, f"may miss an election: {why}") for name, why in self.in_doubt.items()}
        return outcome._replace(blockers={**outcome.blockers, **doubted})

    def quorum_loss_without(self, *names: str) -> str | None:
        """Returns how the DCS would lose its quorum with these hosts, or None unless that is certain."""
        dcs = self.dcs_servers
        not_down = (Health.UP, Health.IN_DOUBT, Health.UNCHECKED)
        left = dcs.having(*not_down, without=names)
        if left == dcs.having(*not_down) or len(left) >= dcs.quorum:
            return None
        return f"{dcs.product} would lose its quorum: {len(left)} of its {len(dcs.servers)} members would be left"

    def explain_command(self, name: str = "") -> str:
        """Returns the command that says why that member does what it does, or without a name why all do."""
        return agent_advice.patroni_log(self.known_cluster, name, self.answers) or self.command("explain", name or "-v")

    @property
    def can_upgrade(self) -> bool:
        """Whether `pgctl upgrade` works here. It needs pgctl's agent on every member, and a standby that may take over."""
        cluster = self.known_cluster
        if cluster is None or any(answer.patroni for answer in self.answers):
            return False
        standbys = (each for each in membership.with_silent(cluster) if each.name != self.last_leader)
        return any(each.drained or not each.tags.nofailover for each in standbys)

    def command_to_update_servers(self) -> str:
        """Returns the command after which every server runs the binaries that are installed on its host."""
        return self.command("upgrade" if self.can_upgrade else "restart")

    def how_to_update_agents(self) -> str:
        """Returns what to do so that every agent runs the release that is installed on its host."""
        if self.can_upgrade:
            return f"run `{self.command('upgrade')}`"
        return "restart the agents on their hosts, one at a time and the leader's last"

    def command(self, name: str, *words: str) -> str:
        """Returns a command for this cluster, quoted for a shell, such as `pgctl restart prod --pending`."""
        return shlex.join(("pgctl", name, self.scope, *words))


def _as_server(etcd_member: EtcdStatus) -> DcsServer:
    """`pgctl setup` names each member of etcd after its host's member."""
    return DcsServer(
        etcd_member.name,
        etcd_member.url,
        Health.DOWN if etcd_member.problem else Health.UP,
        etcd_member.problem,
        members=(etcd_member.name,),
    )
