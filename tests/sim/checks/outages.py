"""An invariant against needless outages: a leader that is well, and whom nobody has told to, does not stop its server."""

from tests.sim.checks import quiet
from tests.sim.checks.invariant import HELD, PRIMARIES, Invariant, Seen, watched
from tests.sim.modes import EMPTIED, GO_BACK, SCHEDULED_RESTART, UPGRADE_LIVE, Mode
from tests.sim.record import ActBegan, FailsafeSet, JobStarted, Record, RequestSet, WritesBegan, WritesEnded
from tests.sim.record_agents import AgentBegan, HostLost, JobEnded


def not_stopped_in_vain(record: Record) -> Seen:
    """Neither the agent nor the fence ends writes without a reason: an order, or a fault that concerns the leader.

    What befalls other members is none; nor is a store that is away from everybody, where all members agree that the leader
    goes on: but for a new leader that has not yet written down whom to ask. The first start after a power cut may end
    too late: between the agent's last probe and the stop.
    """
    acts: list[ActBegan] = []
    named: frozenset[str] = frozenset()
    requested, recovering = False, set[str]()
    recovered: dict[str, float] = {}
    restarting: set[str] = set()
    for event, now in watched(record):
        match event:
            case ActBegan():
                acts.append(event)
                if now.holder in now.writable and not _reasons(record, acts, now.holder or "", event.at, named):
                    yield HELD
            case JobStarted(member=member, job="Restart") if any(act.kind in ("restart", SCHEDULED_RESTART) for act in acts):
                restarting.add(member)  # its checkpoint may take minutes
            case JobEnded(member=member) | AgentBegan(member=member):
                restarting.discard(member)
            case FailsafeSet():
                named = event.named
            case RequestSet():
                requested = event.revision != 0
            case HostLost(at=at, member=member) if any(act.kind == "power cut" and at <= act.until for act in acts):
                recovering.add(member)
            case WritesBegan(at=at, member=member, how=how) if member in recovering:
                recovering.remove(member)
                if how == "started":
                    recovered[member] = at
            case WritesEnded(at=at, member=member, how="stopped" | "fence" as how) if now.holder == member:
                too_late = member in recovered and at - recovered[member] < LOOK
                ordered = requested or member in restarting
                if not ordered and not too_late and not _reasons(record, acts, member, at, named):
                    yield f"at {at:.3f} the server of the leader {member} was stopped ({how}), and nothing was wrong with it"
            case _:
                pass


def _reasons(record: Record, acts: list[ActBegan], member: str, at: float, named: frozenset[str]) -> list[ActBegan]:
    """Acts that may still have to do with a stop of this member at this instant."""
    late = [
        act
        for act in acts
        if act.kind not in quiet.PAINLESS
        and (
            at <= max(act.until + AFTERMATH, act.at + TAKEN_UP_WITHIN if act.order else 0)
            or act.kind in (UPGRADE_LIVE, GO_BACK)
        )
    ]
    store = [act for act in late if act.kind in OF_STORE]
    asks = Mode.FAILSAFE in record.modes and member in named
    if asks and len(store) < len(late) and store:
        return late  # one silent member ends such a lead
    own = [act for act in late if act.order or (act.member == member and act not in store) or act.kind in OF_ALL]
    return own if asks else own + store


LOOK = 0.2
"""Seconds from an agent's look at its server to the stop that it then decides on."""
AFTERMATH = 25.0
"""Seconds after its end in which an act may still have consequences."""
TAKEN_UP_WITHIN = 35.0
"""Seconds after which an order that had to wait is dropped or carried out."""
OF_STORE = frozenset({"cut store", "cut store from all", "elect store"})
OF_ALL = frozenset({"stale reads", "late requests", "lose replies", EMPTIED})
INVARIANTS = (Invariant("no healthy leader stopped", not_stopped_in_vain, modes=PRIMARIES),)
