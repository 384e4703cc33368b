"""Decides which hosts to probe, when a silent host counts as lost, and whether a fast failover follows. Pure.

The leader and its synchronous standbys probe each other's kernels (`agent.workers.host_watch`). Nothing waits for a host
that is lost: the leader replaces such a standby, and an election does not ask such a member. With `fast_failover` a
synchronous standby also deletes the leader key of such a leader, and the ordinary election follows.

A host is *silent* if it has missed enough probes. It is *suspected* if it has given no other sign of life either. It is
*lost* once this member has read the DCS, and so is not itself partitioned, and the suspicion has lasted CONFIRM_AFTER more.

Invariant. Whenever the key is deleted, and whatever the clocks do, the next primary has every synchronously acknowledged
commit. So a false suspicion costs a failover, and no such commit.

Proof. P is the primary, and S a standby that `/sync` lists at revision r, with a quorum of 0.

* While `/sync` is at r, P acknowledges no commit that S has not received (`sync.planner`). P stops waiting for S only after
  it has read a `/sync` that names P as leader and does not list S. Only P writes such a value, and the DCS accepts the write
  only if `/sync` still has the revision that P has read. Without the DCS, P keeps waiting for S (`sync.next_step`).
* S is promoted only after it has written itself into `/sync` as leader (`sync.promotion`). That write, and its acquisition
  of the leader lock, succeed only if `/sync` is still at r.
* So only one of the two writes succeeds. If P's does, S is not promoted. If that of S does, P waits for S for as long as P
  runs as a primary. To write `/sync` again P would need a new leader lock, which it gives up once `/sync` names another.
* The promotion ends the WAL receiver of S, and replays all that it has received. So S has each commit that it has confirmed,
  and confirms none afterwards.

This proof needs neither the lease nor the probes. The lease proves something else: that only one server is writable. Beside
its successor, P could still serve reads, and commits that do not wait for a standby. So P stops itself in time. If it can
read the DCS, it sees that its key is gone. If it reaches neither the DCS nor another member's host, its fence stops it
before S may delete the key. Both need its agent, so S leaves the key alone if it has seen that agent end. P runs until its
lease ends if it was frozen, if its agent has failed unseen, or if it reaches some host but not the DCS.

Premises. The proof has those of `sync.planner`, and the DCS must refuse a write whose revision is outdated.

These are the times since the last answered probe, with T for `host_silence_timeout`:

    0.55 T              The leader suspects its standby, and replaces it CONFIRM_AFTER later. So if only the link between
                        the two is cut, the leader acts first.
    T - PROBE_INTERVAL  An isolated leader is stopped. That is early enough even if the standby's count began one probe
                        before the leader's.
    T - CONFIRM_AFTER   A standby suspects its leader. At T it deletes the leader key.

These times are counted in probes, not read from a clock, as a stall of this process proves nothing about another host.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.sync import evidence
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import fast_failover
from pgctl.model.members.member import Member
from pgctl.model.values import addresses
from pgctl.primitives.units import Instant

PROBE_INTERVAL = 0.25
"""A host that answers is probed every so many seconds."""
RETRY_INTERVAL = 0.05
"""A host whose answer is missing is probed every so many seconds."""
CONFIRM_AFTER = 0.2
"""A host must stay silent for so many seconds after the DCS has answered, for this member may have been partitioned."""
_LEADER_SHARE = 0.55
"""The leader suspects a standby after this share of `host_silence_timeout`."""

Place = tuple[str, int]
"""A host name or address, and a port."""


class Watch(NamedTuple):
    """This says what to probe. `hosts` has, for each member, the addresses at which its kernel answers."""

    hosts: Mapping[str, tuple[Place, ...]] = MappingProxyType({})
    silent_after: int = 0
    """A host counts as silent after so many unanswered probes."""
    isolated_after: int = 0
    """The fence stops this leader's server after so many probes that no host answers, without the DCS. 0 means never."""


class SignsOfLife(NamedTuple):
    """These numbers grow only while the other host lives. They are 0 where they are not known."""

    wal_position: int = 0
    """WAL has passed between this member and the other one up to here."""
    leader_revision: int = 0
    """The other member's leader key has this revision."""


class Suspicion(NamedTuple):
    """This is what is known of one host that does not answer its probes."""

    signs_of_life: SignsOfLife
    silent_since: Instant
    """The host has answered no probe since then, at least."""
    dcs_read: bool = False
    """This member has read the DCS since the host fell silent, so it is not itself partitioned."""
    since: Instant | None = None
    """The wait of `CONFIRM_AFTER` began at this time, in the cycle after the one that set `dcs_read`."""
    refuted: bool = False
    """The host lives, and something drops the probes. They then count for nothing until it answers one again."""


class Suspicions(NamedTuple):
    """A member remembers these suspicions between its cycles."""

    by_member: Mapping[str, Suspicion] = MappingProxyType({})


# --- probing ----------------------------------------------------------------------------------------------------------


def watch(view: View) -> Watch:
    """Returns what to probe until the next cycle. A silent host stays in it, or its silence would be forgotten at once."""
    cluster = view.last_read
    if cluster is None or not cluster.synchronous or not cluster.settings.host_silence_timeout:
        return Watch()
    sync = cluster.sync
    is_leader = sync.leads(view.me)
    stops_if_isolated = is_leader and view.lease.held and fast_failover.obstacle(cluster) is None

    def is_probed(name: str) -> bool:
        # The leader and its synchronous standbys probe each other. To know that it is isolated, a leader probes all hosts.
        is_leader_of_this_standby = sync.leads(name) and sync.is_standby(view.me)
        is_sync_counterpart = sync.is_standby(name) if is_leader else is_leader_of_this_standby
        return name != view.me and (stops_if_isolated or is_sync_counterpart or name in view.silent)

    members = {member.name: member for member in (*view.recall(Vacancy).known_members, *cluster.members)}
    probed = {str(name): _probe_addresses(member) for name, member in members.items() if is_probed(name)}
    hosts = {name: places for name, places in probed.items() if places}
    isolated_after = _missed_probes(view.settings.host_silence_s - PROBE_INTERVAL) if stops_if_isolated else 0
    return Watch(hosts, _missed_probes(_suspected_after(view)), isolated_after)


def _probe_addresses(member: Member) -> tuple[Place, ...]:
    """Returns the addresses of the member's REST API and of its server, because a firewall may drop either."""
    places = (addresses.host_port(url) for url in (member.api_url, member.conn_url) if url)
    return tuple(filter(None, places))


def _suspected_after(view: View) -> float:
    """Returns the seconds of silence after which this member suspects another host."""
    is_leader = view.last_read is not None and view.last_read.sync.leads(view.me)
    return _LEADER_SHARE * view.settings.host_silence_s if is_leader else view.settings.host_silence_s - CONFIRM_AFTER


def _missed_probes(seconds: float) -> int:
    """Returns how many probes a silent host has missed so many seconds after its last answer."""
    return round((seconds - PROBE_INTERVAL) / RETRY_INTERVAL)


# --- when silence counts ----------------------------------------------------------------------------------------------


def observe(view: View) -> Suspicions:
    """Returns a suspicion for each host that is silent now."""
    previous = view.recall(Suspicions).by_member
    return Suspicions({name: _suspicion(view, name, previous.get(name)) for name in view.silent})


def _suspicion(view: View, name: str, previous: Suspicion | None) -> Suspicion:
    """Returns the suspicion of the silent member `name`, updated by this cycle.

    Any sign of life that has grown refutes it. Otherwise one cycle must read the DCS, and CONFIRM_AFTER runs from the next.
    If the DCS cannot be read before the suspicion is confirmed, these steps begin again.
    """
    signs = _signs_of_life(view, name)
    if previous is None:
        first_missed_probe_at = Instant(view.now - _suspected_after(view) + PROBE_INTERVAL)
        return Suspicion(signs, silent_since=first_missed_probe_at, dcs_read=was_read(view))
    earlier_signs = previous.signs_of_life
    has_sign_grown = any(now > before > 0 for now, before in zip(signs, earlier_signs, strict=True))  # 0 means unknown
    if has_sign_grown:
        return previous._replace(refuted=True)
    latest_signs = SignsOfLife(
        signs.wal_position or earlier_signs.wal_position, signs.leader_revision or earlier_signs.leader_revision
    )
    suspicion = previous._replace(signs_of_life=latest_signs)
    if not was_read(view):
        return suspicion if _is_confirmed(view, suspicion) else suspicion._replace(dcs_read=False, since=None)
    if not suspicion.dcs_read:
        return suspicion._replace(dcs_read=True, since=None)
    return suspicion._replace(since=view.began(suspicion.since))  # the wait begins now, unless it has begun before


def _signs_of_life(view: View, name: str) -> SignsOfLife:
    """Returns the signs of a leader, which are its WAL and its key, or of a standby, which is the WAL it has flushed."""
    leader = view.cluster.leader if view.cluster else None
    if leader is not None and leader.name == name:
        return SignsOfLife(view.server.receive_lsn or 0, leader.revision)
    sender = evidence.streaming(view).get(name)
    return SignsOfLife() if sender is None else SignsOfLife(sender.flush_lsn or 0)


def _is_confirmed(view: View, suspicion: Suspicion) -> bool:
    """Returns whether the wait of CONFIRM_AFTER has begun and is over, without a sign of life."""
    return not suspicion.refuted and view.since(suspicion.since) >= CONFIRM_AFTER


def suspected(view: View) -> frozenset[str]:
    """Returns the members whose hosts are silent, and have given no other sign of life."""
    return frozenset(name for name, suspicion in view.recall(Suspicions).by_member.items() if not suspicion.refuted)


def lost(view: View) -> frozenset[str]:
    """Returns the members whose hosts count as lost."""
    return frozenset(name for name, suspicion in view.recall(Suspicions).by_member.items() if _is_confirmed(view, suspicion))


def silent_since(view: View, name: str) -> Instant | None:
    """Returns since when that member's host has been silent at least, or None if it is not suspected."""
    return view.recall(Suspicions).by_member[name].silent_since if name in suspected(view) else None


def wake_in(view: View) -> float | None:
    """Returns the seconds until a cycle can confirm the next suspicion, or None if no suspicion waits for that."""
    if not was_read(view):
        return None
    suspicions = view.recall(Suspicions).by_member.values()
    waiting = (suspicion for suspicion in suspicions if suspicion.dcs_read and not suspicion.refuted)
    times_left = (0.0 if suspicion.since is None else CONFIRM_AFTER - view.since(suspicion.since) for suspicion in waiting)
    return min((seconds for seconds in times_left if seconds >= 0), default=None)


# --- fast failover ----------------------------------------------------------------------------------------------------


def may_depose(view: ReadView) -> bool:
    """Returns whether the leader's host is lost, and the proof of fast failover holds for this member."""
    cluster = view.cluster
    is_synchronous = cluster.sync.leads(cluster.leader_name or "") and cluster.sync.is_standby(view.me)
    fast_failover_applies = cluster.leader_member is not None and fast_failover.obstacle(cluster) is None
    # A server that had ended with its agent would have closed the stream.
    cannot_stop_itself = cluster.leader_name in view.without_agent and view.server.replication_state == "streaming"
    return cluster.leader_name in lost(view) and is_synchronous and fast_failover_applies and not cannot_stop_itself
