"""Where all that was acknowledged is, at one instant: as a quorum's safety asks it of the members' disks."""

from typing import Any

from pgctl.model.server.server_state import Phase
from tests.sim import stored
from tests.sim.modes import Mode
from tests.sim.record import WritesBegan

FAR = 128
"""Records whose replay takes so long that another member should lead."""


def of(world: Any) -> tuple[frozenset[str] | None, frozenset[str]]:
    """(members on whose disk is everything that was acknowledged, or None while nothing was; members with data).

    Another cluster's data is none: nobody with it stands.
    """
    hold = frozenset(name for name, server in world.servers.items() if server.phase is not Phase.EMPTY)
    if not world.record.acknowledged:
        return None, hold
    _, number, confirmed_by = world.record.acknowledged[-1]
    at = _position(world.servers[confirmed_by].wal, number)
    hold = frozenset(name for name in hold if world.servers[name].identifier == world.servers[confirmed_by].identifier)
    if at is None:
        return None, hold  # its data is gone, and with it the knowledge of where on its branch the record was
    have = (name for name in hold if _has(world.servers[name], at, number))
    return frozenset(have), hold


def last_copies(world: Any, log: list[int]) -> int:
    """How many acknowledged commits of a discarded log are on no host that is up. Those that a failover gave up are left
    out: the latest primary never had them. So are those of a standby that was promoted by hand and does not lead,
    as data-safety.md says.
    """
    running = (server for server in world.servers.values() if not server.vanished)
    only_here = set(log).difference(*(each for server in running for each in (server.wal, *server.kept_logs)))
    openings = (event for event in reversed(world.record.events) if isinstance(event, WritesBegan))
    leader = stored.holder(world.shared_store)
    latest = next((event for event in openings if event.how != "promoted by hand" or event.member == leader), None)
    if not only_here or latest is None or Mode.STANDBY in world.record.modes:
        return 0
    since = {number for at, number, member in world.record.acknowledged if at >= latest.at and member == latest.member}
    acknowledged = {number for _, number, _ in world.record.acknowledged}
    return len(only_here & acknowledged & since.union(latest.log))


def fitter(world: Any, holder: str, latest: int, *, asked: bool = False) -> frozenset[str]:
    """Who should lead instead of the key's new holder: members on the cluster's latest timeline that have acknowledged
    records which it lacks, or all of its own, and far less to replay; a person who `asked` for it was told of the latter.
    """
    own, acknowledged = world.servers[holder], {number for _, number, _ in world.record.acknowledged}

    def better(server: Any) -> bool:
        log = set(server.wal[: server.flushed])
        sooner = not asked and server.standby and own.unreplayed - server.unreplayed > FAR and log.issuperset(own.wal)
        return sooner or not acknowledged.isdisjoint(log.difference(own.wal))

    return frozenset(
        name
        for name, server in world.servers.items()
        if server.identifier == own.identifier and server.timeline >= max(latest, own.timeline)
        and not server.incomplete and server.timeline not in world.foreign_timelines and better(server)
    )  # fmt: skip


def contained(world: Any, holder: str) -> frozenset[str]:
    """The other members that have WAL, and none that the key's new holder lacks."""
    own = world.servers[holder].wal
    return frozenset(
        name
        for name, each in world.servers.items()
        if name != holder and each.flushed and own[: each.flushed] == each.wal[: each.flushed]
    )


def stranded(world: Any, identifier: str | None, latest: int) -> frozenset[str]:
    """The members that could lead but for a foreign timeline, if no other has eligible data of the latest timeline."""
    ours = {
        name: server.timeline
        for name, server in world.servers.items()
        if name not in world.record.nofailover and server.phase is not Phase.EMPTY and server.identifier == identifier
    }
    astray = frozenset(name for name, timeline in ours.items() if timeline in world.foreign_timelines)
    return frozenset() if any(ours[name] >= latest for name in ours.keys() - astray) else astray


def has_sync_lost_timeline(world: Any) -> bool:
    """Whether no member in `/sync` has the latest timeline, as after the leader's return to an earlier snapshot."""
    sync, latest = stored.sync(world.shared_store), stored.latest_timeline(world.shared_store)
    listed = [server for name, server in world.servers.items() if sync.lists(name)]
    return bool(listed) and all(server.timeline < latest for server in listed)


def _position(wal: list[int], number: int) -> int | None:
    """Records are numbered as they are written, so a later place never has an earlier number on one branch."""
    for place in range(len(wal) - 1, -1, -1):
        if wal[place] == number:
            return place
        if wal[place] < number:
            return None
    return None


def _has(server: Any, at: int, number: int) -> bool:
    return bool(server.flushed > at and server.wal[at] == number)
