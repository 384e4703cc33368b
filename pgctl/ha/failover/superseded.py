"""This module keeps one cluster of a pair from accepting writes while the other one may. It does no I/O.

A *pair* is a primary cluster and a standby cluster at another site, and each is the other's *partner*. A *term* is a
numbered period in which one of them may accept writes. A cluster is *superseded* once the latest term is its partner's.

A guard stops the primary of a superseded cluster. And `decide` holds back every job that would open a server for writes
while there is an `objection`. A cluster without a partner never has one. `pgctl.pair.rules.protocol` has the proof.

A cluster that was out of service cannot know whether its partner was promoted meanwhile. So a member opens its server only
while it is *cleared*: it has lately had evidence that its cluster is the primary one. Evidence is kept in memory, by a
monotonic clock, so none survives a power cut. An ordinary failover has recent evidence, and so does not wait for the other
site. Nor does a cluster whose partner has never existed, or was declared lost by an operator.
"""

from typing import NamedTuple

from pgctl.ha.replication import divergence
from pgctl.ha.types.effects import Answer, ClaimTimeline, HoldLease, Request, StartJob
from pgctl.ha.types.view import View
from pgctl.model.members.member import Role, State
from pgctl.model.reports.partner import Contact
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.pair_setting import Pair, Step, Term
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import Instant

CLEARED_FOR = 60.0
"""A cluster may be without a leader for two TTLs and this many seconds, before it has to ask its partner."""


class Clearance(NamedTuple):
    """The agent remembers when it last had evidence that its cluster is the primary one."""

    at: Instant | None = None
    """This member last had evidence of its own at this time."""
    keys_count_from: Instant | None = None
    """From this time on, a member key that shows a running primary is evidence.

    Before that it may be an old key, because one stays in the DCS for a TTL after a power cut.
    """


class UnansweredWrite(NamedTuple):
    """This agent has sent a write of `/config` that got no answer. It may be applied as long as that has this revision."""

    revision: int | None = None


class GivenUpSwitch(NamedTuple):
    """The leader has given up a planned switch, whose request is still stored. It will not hand over for that request."""

    why: str = ""
    may_reopen: bool = False
    """No handover of this member can still reach the DCS, so its server may start again before the request is withdrawn."""


def with_latest_record(cluster: Cluster, known: Settings) -> Cluster:
    """Returns the reading with the roles of `known`, the settings last read, if the DCS has gone back to an earlier term.

    That happens when it is restored from a backup. `cluster.config` stays as it is stored, so that the record is put back.
    """
    stored = cluster.settings.pair
    if stored is None or known.pair is None or (stored.id, stored.first) != (known.pair.id, known.pair.first):
        return cluster
    if stored.term.rank >= known.pair.term.rank:
        return cluster
    return cluster._replace(settings=cluster.settings._replace(pair=known.pair, standby_cluster=known.standby_cluster))


def observe(view: View) -> Clearance:
    """Returns the memory of the last evidence that this cluster is the primary one."""
    if view.settings.pair is None:
        return Clearance()
    clearance = view.recall(Clearance)
    leader = view.cluster.leader_member if view.cluster is not None else None
    shows_primary = leader is not None and leader.role == Role.PRIMARY and leader.state == State.RUNNING
    keys_count_from = _keys_count_from(view, clearance, shows_primary=shows_primary)
    sees_primary = shows_primary and keys_count_from is not None and view.now >= keys_count_from
    # As long as some member holds the leader lock, the cluster is in service, however long its recovery takes.
    stays_in_service = is_cleared(view) and view.cluster is not None and view.cluster.leader is not None
    if view.server.phase is Phase.PRIMARY or sees_primary or stays_in_service:
        return Clearance(view.now, keys_count_from)
    return Clearance(clearance.at, keys_count_from)


def _keys_count_from(view: View, clearance: Clearance, *, shows_primary: bool) -> Instant | None:
    """Returns from when the leader's member key is evidence if it shows a running primary, or None without the DCS.

    It is evidence once it has outlasted a TTL, or at once if this agent has seen it begin to show a primary. Either way it
    is not left over from before a power cut.
    """
    if view.cluster is None:
        return None
    if shows_primary:
        return clearance.keys_count_from or Instant(view.now + view.settings.ttl + 1)
    return view.now


def partner_contact(view: View) -> Contact:
    """Returns what this agent has heard of the present partner."""
    pair = view.settings.pair
    return view.contact if pair is not None and view.contact.pair_id == pair.id else Contact()


def cleared_at(view: View) -> Instant | None:
    """Returns the time of the last evidence, be it this member's own or another's."""
    pair = view.settings.pair
    if pair is not None and not pair.partner_may_be_promoted:  # such a cluster needs no evidence
        return view.now
    evidence_times = (view.recall(Clearance).at, partner_contact(view).vouched_at)
    return max((time for time in evidence_times if time is not None), default=None)


def is_cleared(view: View) -> bool:
    """Returns whether this member has lately had evidence that its cluster is the primary one."""
    evidence_at = cleared_at(view)
    return evidence_at is not None and view.since(evidence_at) <= CLEARED_FOR + 2 * view.settings.ttl


def latest_term(view: View, pair: Pair) -> Term:
    """Returns the stored term, or a higher one that the partner has reported."""
    reported_term = partner_contact(view).highest
    return reported_term if reported_term is not None and reported_term.rank > pair.term.rank else pair.term


def is_superseded(view: View) -> bool:
    """Returns whether the partner may accept writes, by the stored term or by one that this agent has only heard of."""
    pair = view.settings.pair
    return pair is not None and not stays_primary(pair, latest_term(view, pair))


def stays_primary(pair: Pair, term: Term) -> bool:
    """Returns whether this is the primary cluster, and stays that in `term`.

    A primary cluster stays primary in its stored term. It also does in a later term that is a *withdrawal*, by which the
    partner has called off its emergency promotion, and has named this cluster as the primary one again.
    """
    if not pair.is_primary:
        return False
    return term == pair.term or (term.is_withdrawal and pair.is_named_by(term))


def has_handed_over_wal(view: View, term: Term) -> bool:
    """Returns whether the server here has replayed the partner's shutdown checkpoint, with which that term begins.

    An emergency promotion (`forced`) does not wait for that checkpoint.
    """
    server = view.server
    if term.forced or server.phase is Phase.PRIMARY:
        return True
    if not server.running and divergence.was_primary(server.control):
        # A server that was promoted in this term may have crashed before the end of the takeover was stored.
        timeline = server.control.last_timeline if server.control is not None else 0
        return timeline > term.timeline and not may_have_abandoned_commits(view)
    on_its_timeline = server.phase is Phase.STANDBY and (server.timeline or 0) >= term.timeline
    return on_its_timeline and (server.replay_lsn or 0) > term.lsn


def objection(view: View, effects: tuple[Request[Answer], ...]) -> str | None:
    """Returns why the server must not be opened for writes now. Returns None if it may be, or if no effect opens it."""
    pair = view.settings.pair
    if pair is None or not any(isinstance(effect, StartJob) and effect.job.makes_writable for effect in effects):
        return None
    if is_superseded(view):
        return f"{pair.partner} has become the primary cluster"
    if pair.step is Step.FENCING or (pair.step is Step.STOPPING and not view.recall(GivenUpSwitch).may_reopen):
        return f"a change of roles with {pair.partner} is under way"
    if pair.step is Step.TAKING_OVER and not has_handed_over_wal(view, pair.term):
        return f"the last WAL of {pair.partner} has not arrived here"
    if not is_cleared(view):
        return f"{pair.partner} may have been promoted while this cluster was out of service, and has not answered yet"
    return None


def without_opening_for_writes(effects: tuple[Request[Answer], ...]) -> tuple[Request[Answer], ...]:
    """Returns what remains of effects that were held back. An election still ends, so that the cluster has a leader."""
    if not any(isinstance(effect, HoldLease) for effect in effects):
        return ()
    return tuple(effect for effect in effects if not isinstance(effect, StartJob | ClaimTimeline))


def may_have_abandoned_commits(view: View) -> bool:
    """Returns whether the data here may have commits that an emergency promotion of the partner has left behind.

    Such data is set aside, and never rewound. The data's timeline decides: one that the partner has opened since its
    promotion holds no commit of this cluster.
    """
    pair = view.settings.pair
    if pair is None:
        return False
    control = view.server.control
    timeline_on_disk = control.last_timeline if control is not None else 0
    timeline = view.server.timeline or timeline_on_disk
    if 0 < timeline <= pair.abandoned_timeline:  # 0 means that the timeline is unknown
        return True
    if pair.is_primary:
        return False
    if pair.term.forced:
        # The partner was promoted in an emergency. The two clusters open timelines with alternate numbers.
        predates_promotion = timeline <= pair.term.timeline
        return predates_promotion or pair.may_open(timeline)
    # A planned switch has handed over this timeline. It counts too, because the partner may have been promoted in an
    # emergency after all, and the servers may connect before this agent hears of that.
    return 0 < timeline == pair.term.timeline
