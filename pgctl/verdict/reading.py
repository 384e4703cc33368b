"""This module has `Reading`, the input of every check: what the DCS, the members and this host have answered.

A member's *key* is what its agent has published in the DCS, and its *answer* is what that agent says when asked now. The
*picture* combines both into the state of each member. The properties of a reading derive what several checks need. They do
no I/O.
"""

import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from pgctl.config.reader import Problem
from pgctl.config.sections import PostgresSection
from pgctl.config.units import Unit
from pgctl.model.event_history import events
from pgctl.model.failover import data_assessment, election, failover_outcome, sync_eligibility
from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.failover.failover_outcome import Outcome
from pgctl.model.members.member import Member, State
from pgctl.model.overview import acting_leader, agent_advice, pictures
from pgctl.model.overview.pictures import Picture, Source
from pgctl.model.reports.dcs_servers import LAGS, NOT_REPLICATED, DcsServer, DcsServers, FailoverDelay, Health
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.errors import Failure, PgctlError, StoreUnreachable
from pgctl.primitives.units import show_duration, show_list
from pgctl.verdict.finding import Finding

MUCH_WAL = 1024**3
"""This is PostgreSQL's default max_wal_size, in bytes. A server keeps no more WAL than that for its own needs."""
FRESH_POLL_S = 2.0
"""A poll of the DCS's servers counts as current for this many seconds."""


class Certificate(NamedTuple):
    """A certificate that this host's configuration names, and when it expires."""

    config_key: str
    """The setting that names the file, such as `restapi.certfile`."""
    path: str
    expires: datetime


class LoginProblem(NamedTuple):
    """A login of this host's agent that was refused, or that succeeded only with the previous password."""

    config_key: str
    """The role's section in the configuration, such as `postgresql.authentication.replication`."""
    role: str
    server: str
    """The server in words, such as "the server of db2"."""
    refusal: str
    previous_password_works: bool = False
    is_refused: bool = True
    """If false, the login has failed before the server could judge it, and `refusal` is the error of the connection."""


class LocalUnit(NamedTuple):
    """A systemd unit whose configuration file names the data directory of this host's member."""

    unit: Unit
    variables: frozenset[str] = frozenset()
    """The names of the environment variables that the unit sets."""
    is_own: bool = False
    """The unit's configuration file is the one that this command has read."""


@dataclass(frozen=True, slots=True)
class LocalAgent:
    """An agent's configuration on this host, as far as this user may read it."""

    source: str
    """The configuration file and the user who has read it, in words."""
    scope: str
    name: str
    faults: tuple[Problem, ...] = ()
    """The errors and warnings that the validation of the configuration has found."""
    certificates: tuple[Certificate, ...] = ()
    postgres: PostgresSection | None = None
    """None if the configuration does not say where the server listens."""
    server_certificate: datetime | None = None
    """When the certificate that the server presents expires."""
    logins: tuple[LoginProblem, ...] = ()
    pooler_logins: tuple[LoginProblem, ...] = ()
    proxy_faults: tuple[Finding, ...] = ()
    """A finding for each proxy that does not connect a client on this host to its server."""
    server_parameters: Mapping[str, Mapping[str, tuple[str, bool]]] = field(default_factory=dict)
    """For each member and parameter: its value, and whether a file that the agent does not write sets it."""
    units: tuple[LocalUnit, ...] = ()
    document: Mapping[str, object] = field(default_factory=dict, repr=False)
    """The whole configuration, as it was parsed."""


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
    """The agent's configuration on this host. Only `pgctl doctor` reads it."""
    etcd_members: tuple[EtcdStatus, ...] = ()
    """The members of etcd, if `pgctl setup` runs it on the cluster's own hosts."""
    listening: frozenset[str] = frozenset()
    """The agents of these members do not answer, and their servers do."""
    earlier_cluster: Cluster | None = None
    """The cluster as it was last known, while the DCS does not answer."""
    own_etcd: bool = False
    """The DCS is the etcd that `pgctl setup` runs."""
    dcs_poll_age: float = 0.0
    """`etcd_members` or `dcs` were polled so many seconds ago."""
    failover_delay: FailoverDelay | None = None
    """Only `pgctl doctor` asks the DCS for it."""
    dcs: DcsServers = NOT_REPLICATED
    """The servers of the DCS, or why they are unknown, if there are no `etcd_members`."""
    unfinished_here: tuple[str, ...] = ()
    """The commands whose work is half done on this host, such as `join`. Only `pgctl doctor` reads them."""
    is_for_explain: bool = False
    """`pgctl explain` shows the findings, so they must not advise that command."""

    @cached_property
    def picture(self) -> Picture:
        """The state of each member, as it follows from the DCS and the answers."""
        known = self.known_cluster or Cluster(self.scope)
        return pictures.draw(known, self.answers, self.listening, dcs_answers=self.cluster is not None)

    @property
    def with_acting_leader(self) -> "Reading":
        """The reading in which a leader that has outlived its lock is the leader. The checks report the missing lock."""
        cluster = self.cluster and acting_leader.add(self.cluster, self.answers)
        return self if cluster is self.cluster else replace(self, cluster=cluster)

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
        """The cluster as the DCS has it now, or else as it was last known."""
        return self.cluster or self.earlier_cluster

    @property
    def last_leader(self) -> str:
        """The leader, or the last one if there is none; empty if that is unknown."""
        return self.picture.last_leader

    @property
    def leader_answer(self) -> PeerStatus | None:
        """The answer of `last_leader`, or None if that member was not asked."""
        return self.answer_by_name.get(self.last_leader)

    @cached_property
    def statuses(self) -> Mapping[str, PeerStatus]:
        """Each member's status, as an election would see it.

        It is the member's answer. If there is none and the picture trusts the member's key in the DCS, the key stands in.
        """
        statuses_from_keys = {
            member.name: _status_from_key(self.picture.cluster, member.member, self.answers)
            for member in self.picture.members.values()
            if member.source is Source.DCS and member.name not in self.in_doubt
        }
        return {**self.answer_by_name, **statuses_from_keys}

    @cached_property
    def in_doubt(self) -> Mapping[str, str]:
        """The standbys of which it is unknown whether they could take part in an election, each with the reason.

        A standby is in doubt if its agent has stopped running cycles, or cannot read the DCS.

        If its server answers and its agent does not, a firewall may only block the REST port, and a standby needs no open
        port to take over. Such a standby is in doubt in three cases: the connection was refused (`unserved`), so its agent
        may have ended; quorum commit is on, where it needs the port to vote; or its key shows too much lag.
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
            elif name in self.refused_writes:
                doubts[name] = f"the DCS accepts no writes from {name}"
            elif self.cannot_read_dcs(answer):
                doubts[name] = f"{name} cannot reach the DCS"
        return doubts

    @cached_property
    def refused_writes(self) -> Mapping[str, ErrorMessage]:
        """The members whose writes to the DCS keep failing although it answers them, each with the error."""
        return {name: error for name in sorted(self.answer_by_name) for error in self.failures(name, Subject.DCS)}

    def lacks_writes(self, name: str) -> bool:
        """Returns whether the DCS answers, and is known to accept no writes from that member."""
        return self.cluster is not None and (bool(self.cluster.alarms) or name in self.refused_writes)

    def _only_seems_behind(self, name: str) -> bool:
        """Returns whether a standby's lag is unknown, and the position in its key is too far behind for an election.

        The key may be as old as the ttl, so the standby may have caught up since.
        """
        cluster = self.picture.cluster
        standby = self.picture.members[name]
        missing_bytes = cluster.status.optime - (standby.member.xlog_location or cluster.status.optime)
        return standby.lag.receive is None and missing_bytes > cluster.settings.maximum_lag_on_failover

    def cannot_read_dcs(self, answer: PeerStatus) -> bool:
        """Returns whether that member fails to read the DCS, although this process has read it."""
        # A member that cannot read the DCS reports that it knows of no leader (`cluster_unlocked`).
        if self.cluster is None or not answer.report.cluster_unlocked:
            return False
        if answer.report.dcs_awaited_s is not None:  # it has tried, and has never succeeded
            return True
        settings = self.cluster.settings
        if self.cluster.leader is None:  # the member rightly reports no leader, so only the age of its last read counts
            return answer.dcs_unseen_for >= settings.loop_wait + settings.retry_timeout
        # There is a leader. The member may merely not have read that yet, unless its last read is over a cycle old.
        return answer.dcs_unseen_for > settings.loop_wait

    def _age_of_last_dcs_read(self, answer: PeerStatus) -> float:
        """Returns the seconds since that member's agent last read the DCS, which are infinite if it never has."""
        if answer.report.dcs_awaited_s is not None:
            return float("inf")
        if answer.report.dcs_age_s is not None:
            return answer.report.dcs_age_s
        # Patroni reports only a time, and an answer without a date has no `dcs_unseen_for`.
        return answer.dcs_unseen_for or self.now.timestamp() - (answer.report.dcs_last_seen or 0)

    @property
    def members_that_read_dcs(self) -> list[str]:
        """The members whose answers show that the DCS works for them, although this process may not reach it."""
        # The time of a member's last read is in whole seconds.
        recently = self.picture.cluster.settings.loop_wait + 1
        names = []
        for answer in self.answers:
            # A member whose last read has failed reports no leader. So does a standby of a leader in failsafe mode.
            has_leader = not answer.report.cluster_unlocked or (answer.failsafe is True and not answer.primary)
            has_seen_no_leader = answer.report.final_lsn
            if (has_leader or has_seen_no_leader) and self._age_of_last_dcs_read(answer) <= recently:
                names.append(answer.name)
        return sorted(names)

    @property
    def beyond_partition(self) -> list[str]:
        """The members that give no sign of life, if this host may be the one that is cut off, and otherwise none.

        That is so if it reaches no majority of the members, and neither it nor they can read the DCS. The others may then
        have the DCS, and a primary.
        """
        if self.cluster is not None or self.is_denied or self.members_that_read_dcs:
            return []
        unreached = sorted(each.name for each in self.answers if not (each.is_host_up or each.name in self.listening))
        return unreached if 2 * len(unreached) >= len(self.answers) else []

    @property
    def is_dcs_outage(self) -> bool:
        """Whether the DCS fails the members too, and not only this process.

        That is so if no agent that answers knows of a leader or has just read the DCS, and no agent is left unasked although
        its server runs. A host that may be cut off cannot tell.
        """
        knows_no_leader = [answer.report.cluster_unlocked for answer in self.answers if answer.answered]
        if self.cluster is not None or not knows_no_leader or not all(knows_no_leader):
            return False
        if self.members_that_read_dcs or self.listening or self.beyond_partition:
            return False
        # Without a primary, an agent that reads the DCS knows of no leader either. Only the age of its last read tells.
        ages = map(self._age_of_last_dcs_read, self.answers)
        return any(answer.primary for answer in self.answers) or min(ages) > self.picture.cluster.settings.loop_wait + 1

    @property
    def were_all_asked(self) -> bool:
        """Whether the members are known, and each of them was asked."""
        cluster = self.known_cluster
        return cluster is not None and all(member.name in self.answer_by_name for member in cluster.members)

    @property
    def polled_dcs_servers(self) -> DcsServers:
        """The servers of the DCS, whoever runs it, as the last poll saw them."""
        return DcsServers("etcd", tuple(map(_as_server, self.etcd_members))) if self.etcd_members else self.dcs

    @cached_property
    def dcs_servers(self) -> DcsServers:
        """The servers of the DCS, whoever runs it.

        If the poll is not current, a server that was up is in doubt once the member on its host has become unreachable.
        """
        dcs = self.polled_dcs_servers
        if self.dcs_poll_age <= FRESH_POLL_S:
            return dcs
        unreachable = (member.name for member in self.picture.members.values() if member.source is Source.NONE)
        # A host that refuses the connection is still up.
        answers = self.answer_by_name
        lost_hosts = {name for name in unreachable if name not in answers or not answers[name].unserved}
        servers = []
        for server in dcs.servers:
            if server.health is Health.UP and server.is_lost_with(lost_hosts):
                servers.append(server._replace(health=Health.IN_DOUBT, why="its host does not answer"))
            else:
                servers.append(server)
        return dcs._replace(servers=tuple(servers))

    @property
    def dcs_hosts_in_doubt(self) -> tuple[str, ...]:
        """The hosts of the DCS's servers that may have been lost just now."""
        return tuple(server.place for server in self.dcs_servers.with_health(Health.IN_DOUBT))

    def failures(self, name: str, subject: Subject) -> list[ErrorMessage]:
        """Returns the failures of that kind which a member has published, the latest last."""
        errors = self.answer_by_name[name].report.errors_about(subject) if name in self.answer_by_name else ()
        return sorted(errors, key=lambda error: error.last)

    def agent_start_failure(self, name: str) -> ErrorMessage | None:
        """Returns why the agent of that member does not start, if it does not answer and the event history says so."""
        has_answered = name in self.answer_by_name and self.answer_by_name[name].answered
        if has_answered or not self.known_cluster:
            return None
        event = events.agent_start_failure(self.known_cluster.event_history, name)
        if event is None:
            return None
        event_time, _parse_error = json_values.timestamp(event.at)
        failed_at = (event_time or self.now).timestamp()
        failure = Failure.parse(event.failed)
        hint = failure.hint or "Fix the cause that the message names, and start the agent."
        return ErrorMessage(Subject.JOB, f"its agent could not start: {failure}", hint=hint, first=failed_at, last=failed_at)

    @cached_property
    def outcome(self) -> Outcome:
        """The predicted outcome of an election, if the leader failed now or has failed already."""
        certain = {name: status for name, status in self.statuses.items() if name not in self.in_doubt}
        outcome = failover_outcome.if_leader_fails(self.picture.cluster, certain)
        blockers_by_doubt = {
            name: Blocker(Reason.UNREACHABLE, f"may miss an election: {why}") for name, why in self.in_doubt.items()
        }
        return outcome._replace(blockers={**outcome.blockers, **blockers_by_doubt})

    def quorum_loss_without(self, *names: str) -> str | None:
        """Returns a sentence if the loss of these hosts would certainly cost the DCS its quorum, and otherwise None."""
        dcs = self.dcs_servers
        not_down = (Health.UP, Health.IN_DOUBT, Health.UNCHECKED)
        remaining = dcs.with_health(*not_down, without=names)
        loses_no_server = remaining == dcs.with_health(*not_down)
        if loses_no_server or len(remaining) >= dcs.quorum:
            return None
        return f"{dcs.product} would lose its quorum: {len(remaining)} of its {len(dcs.servers)} members would be left"

    def explain_command(self, name: str = "") -> str:
        """Returns the command that says why that member does what it does, or without a name why all do."""
        runs_patroni = agent_advice.programs(self.known_cluster, name, self.answers) == (agent_advice.PATRONI,)
        if runs_patroni or self.is_for_explain:
            return agent_advice.log_command(self.known_cluster, name, self.answers)
        return self.command("explain", name or "-v")

    @property
    def can_upgrade(self) -> bool:
        """Whether `pgctl upgrade` works here. It needs pgctl's agent on every member, and a standby that may take over."""
        cluster = self.known_cluster
        if cluster is None or any(answer.patroni for answer in self.answers):
            return False
        standbys = (member for member in membership.with_silent(cluster) if member.name != self.last_leader)
        return any(member.drained or sync_eligibility.may_become_candidate(cluster, member) for member in standbys)

    def how_to_end_upgrade(self) -> str | None:
        """Returns how a major upgrade ends, or the possibility of its rollback; None if there is neither."""
        plan = self.picture.cluster.upgrade
        if plan.open:
            return f"wait until the change to PostgreSQL {plan.to} has ended"
        return f"give up the rollback with `{self.command('upgrade', '--finish')}`" if plan.keeper else None

    def once_all_run(self, remedy: str) -> str:
        """Returns the advice to update the members. It must wait for any that has a fault, because each is restarted."""
        members = self.picture.members.values()
        down = {each.name for each in members if each.source is Source.NONE or each.member.state != State.RUNNING}
        down |= {each.name for each in self.picture.standbys if each.lacks_stream}
        down |= {each.name for each in self.answers if not each.answered or self.cannot_read_dcs(each)}
        action = f"run `{remedy}`" if remedy.startswith("pgctl ") else remedy
        if (end_of_upgrade := self.how_to_end_upgrade()) is not None:
            return f"{end_of_upgrade}, and then {action}"
        if not down:
            return remedy
        return f"wait until {show_list(sorted(down))} {'is' if len(down) == 1 else 'are'} back, and {action}"

    def command_to_update_servers(self) -> str:
        """Returns the command after which every server runs the binaries that are installed on its host."""
        # `pgctl upgrade` refuses to let writes wait for a standby, and `pgctl restart` announces that.
        holds_up_writes = self.known_cluster is not None and sync_eligibility.indispensable_standby(self.known_cluster)
        return self.command("upgrade" if self.can_upgrade and not holds_up_writes else "restart")

    def how_to_update_agents(self) -> str:
        """Returns what to do so that every agent runs the release that is installed on its host."""
        if self.can_upgrade:
            return f"run `{self.command('upgrade')}`"
        return "restart the agents on their hosts, one at a time and the leader's last"

    def has_answered(self, name: str) -> bool:
        return name in self.answer_by_name and self.answer_by_name[name].answered

    def command(self, name: str, *words: str) -> str:
        """Returns a command for this cluster, quoted for a shell, such as `pgctl restart prod --pending`."""
        return shlex.join(("pgctl", name, self.scope, *words))


def _as_server(etcd_member: EtcdStatus) -> DcsServer:
    """Converts a member of etcd. `pgctl setup` gives it the name of the cluster's member on the same host."""
    health = Health.IN_DOUBT if etcd_member.lags else Health.UP
    return DcsServer(
        etcd_member.name,
        etcd_member.url,
        Health.DOWN if etcd_member.problem else health,
        etcd_member.problem or (LAGS if etcd_member.lags else ""),
        members=(etcd_member.name,),
    )


def _status_from_key(cluster: Cluster, member: Member, answers: Iterable[PeerStatus]) -> PeerStatus:
    """Returns what a member's key shows. A standby that streams has by now all WAL that it is known to have confirmed."""
    status = election.stored_status(member)
    if status.lsn is None or not membership.is_streaming(member):
        return status
    cluster = data_assessment.with_confirmations(cluster, data_assessment.reported_confirmations(cluster, answers))
    return replace(status, lsn=Lsn(max(status.lsn, data_assessment.confirmed_lsn(cluster, member.name))))
