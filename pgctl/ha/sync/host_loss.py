"""Hosts that are lost, and fast failover: whom to probe, when silence counts, and what follows from it. Pure.

The leader and its synchronous standbys probe each other's kernels (`agent.workers.host_watch`). Nothing waits for a host
that is lost: the leader replaces such a standby, and an election does not ask such a member. With `fast_failover` a
synchronous standby also deletes the leader key of such a leader, and the ordinary election follows.

Invariant. Whenever the key is deleted, and whatever the clocks do, the next primary has every synchronously acknowledged
commit. So a false suspicion costs a failover, and no such commit.

Proof. P is the primary, and S a standby that `/sync` lists at revision r, with a quorum of 0.

* While `/sync` is at r, P acknowledges no commit that S has not received (`sync.planner`). P stops waiting for S only after
  it has read a `/sync` without S that names P as leader. Only P writes that, and on the revision that it has read: the first
  comparison. Without the DCS it keeps the names that it ran with (`sync.next_step`).
* S is promoted only after it has written itself into `/sync` as leader, on revision r: the second comparison
  (`sync.promotion`). It acquires the leader lock on the same revision.
* The DCS applies one write upon r. If that is P's, S is not promoted. If it is that of S, P waits for S for as long as it
  runs as a primary: it writes `/sync` again only under a new leader lock, which it does not keep once `/sync` names another.
* The promotion ends the WAL receiver of S, and replays all that it has received. So S has each commit that it has confirmed,
  and confirms none afterwards.

Neither the lease nor the probes appear in this. The lease proves something else, that only one server is writable: P could
serve reads, and commits that do not wait, beside its successor. So P stops itself in time. If it reads the DCS, it sees that
its key is gone. If it reaches neither the DCS nor another member's host, its fence stops it before the time of S is up. What
remains is a P that was paused, whose agent is dead, or that reaches some host and not the DCS. Its lease ends that.

The times, from the last answered probe, with T for `host_silence_timeout`:

    0.55 T       the leader suspects its standby; CONFIRM later it replaces it, and so wins if only their link is cut
    T - CALM     an isolated leader is stopped: a standby's last answer may have been CALM earlier
    T - CONFIRM  a standby suspects its leader; at T it deletes the key

They are counted in probes, not read from a clock, as a stall of this process proves nothing about another host.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.ha.sync import evidence
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.ha.vacancy import Vacancy
from pgctl.model import addresses, fast_failover
from pgctl.model.member import Member
from pgctl.primitives.units import Instant

CALM, HASTY = 0.25, 0.05
"""Seconds between two probes of a host that answers, and of one whose answer is missing."""
CONFIRM = 0.2
"""Seconds for which a host must stay silent after the DCS has answered: this member may have been the one cut off."""
_LEADER_SHARE = 0.55

Place = tuple[str, int]


class Watch(NamedTuple):
    """What to probe: by member, the places at which its kernel answers. The limits are numbers of unanswered probes."""

    hosts: Mapping[str, tuple[Place, ...]] = MappingProxyType({})
    silent_after: int = 0
    isolated_after: int = 0
    """From all hosts, and without the DCS, before the fence stops this leader's server; 0: never."""


class Suspicion(NamedTuple):
    """About one silent host. `signs` are the numbers that grow only if it lives."""

    signs: tuple[int, int]
    silent_since: Instant
    """It has answered no probe since then, at least."""
    dcs_read: bool = False
    since: Instant | None = None
    """The start of the first cycle after one that has read the DCS."""
    refuted: bool = False
    """It lives, and something drops the probes. They then count for nothing until it answers one again."""


class Suspicions(NamedTuple):
    by_member: Mapping[str, Suspicion] = MappingProxyType({})


# --- probing ----------------------------------------------------------------------------------------------------------


def watch(view: View) -> Watch:
    """What to probe until the next cycle. A silent host stays in it, or its silence would be forgotten at once."""
    cluster = view.last_read
    if cluster is None or not cluster.synchronous or not cluster.settings.host_silence_timeout:
        return Watch()
    sync, known = cluster.sync, {each.name: each for each in (*view.recall(Vacancy).known_members, *cluster.members)}
    leads = sync.leads(view.me)
    fences = leads and view.lease.held and fast_failover.obstacle(cluster) is None

    def matters(name: str) -> bool:
        partner = sync.is_standby(name) if leads else sync.leads(name) and sync.is_standby(view.me)
        return name != view.me and (fences or partner or name in view.silent)

    hosts = {str(name): places for name, each in known.items() if matters(name) and (places := _places(each))}
    return Watch(hosts, _probes(_suspected_after(view)), _probes(view.settings.silence - CALM) if fences else 0)


def _places(member: Member) -> tuple[Place, ...]:
    """Its REST API and its server, as a firewall may drop either."""
    found = (addresses.host_port(url) for url in (member.api_url, member.conn_url) if url)
    return tuple(filter(None, found))


def _suspected_after(view: View) -> float:
    leads = view.last_read is not None and view.last_read.sync.leads(view.me)
    return _LEADER_SHARE * view.settings.silence if leads else view.settings.silence - CONFIRM


def _probes(seconds: float) -> int:
    """How many probes a silent host has missed so long after its last answer."""
    return round((seconds - CALM) / HASTY)


# --- when silence counts ----------------------------------------------------------------------------------------------


def observe(view: View) -> Suspicions:
    last = view.recall(Suspicions).by_member
    return Suspicions({name: _suspicion(view, name, last.get(name)) for name in view.silent})


def _suspicion(view: View, name: str, last: Suspicion | None) -> Suspicion:
    signs = _signs(view, name)
    if last is None:
        return Suspicion(signs, Instant(view.now - _suspected_after(view) + CALM), was_read(view))
    if any(now > before > 0 for now, before in zip(signs, last.signs, strict=True)):
        return last._replace(refuted=True)
    last = last._replace(signs=(signs[0] or last.signs[0], signs[1] or last.signs[1]))
    if not was_read(view):
        return last if _confirmed(view, last) else last._replace(dcs_read=False, since=None)
    return last._replace(dcs_read=True, since=view.began(last.since) if last.dcs_read else None)


def _signs(view: View, name: str) -> tuple[int, int]:
    """How far WAL has passed between here and that member, and the revision of its leader key; 0 where there is none."""
    sender, leader = evidence.streaming(view).get(name), view.cluster and view.cluster.leader
    if leader and leader.name == name:
        return view.server.receive_lsn or 0, leader.revision
    return (sender and sender.flush_lsn) or 0, 0


def _confirmed(view: View, suspicion: Suspicion) -> bool:
    return not suspicion.refuted and view.since(suspicion.since) >= CONFIRM


def suspected(view: View) -> frozenset[str]:
    """The members whose hosts are silent, and have given no other sign of life."""
    return frozenset(name for name, each in view.recall(Suspicions).by_member.items() if not each.refuted)


def lost(view: View) -> frozenset[str]:
    """The members whose hosts count as lost."""
    return frozenset(name for name, each in view.recall(Suspicions).by_member.items() if _confirmed(view, each))


def silent_since(view: View, name: str) -> Instant | None:
    """Since when that member's host has been silent at least, if it is suspected."""
    return view.recall(Suspicions).by_member[name].silent_since if name in suspected(view) else None


def wake_in(view: View) -> float | None:
    """Seconds until a cycle can confirm the next suspicion; None if none waits for that."""
    waiting = (each for each in view.recall(Suspicions).by_member.values() if each.dcs_read and not each.refuted)
    left = (0.0 if each.since is None else CONFIRM - view.since(each.since) for each in waiting)
    return min((each for each in left if each >= 0), default=None) if was_read(view) else None


# --- fast failover ----------------------------------------------------------------------------------------------------


def may_depose(view: ReadView) -> bool:
    """Whether the leader's host is lost, and the proof holds for this member."""
    cluster, sync = view.cluster, view.cluster.sync
    listed = sync.leads(cluster.leader_name or "") and sync.is_standby(view.me)
    announced = cluster.leader_member is not None and fast_failover.obstacle(cluster) is None
    return cluster.leader_name in lost(view) and listed and announced
