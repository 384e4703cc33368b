"""The time limits for the steps of a planned stop, and its holdups: the clients that would delay it. Pure.

A stop is *prepared* first: slow steps, such as a checkpoint, run while clients still write, in several *rounds* if that
helps. If such a step does not end, nothing is stopped. A client that delays the stop itself is disconnected within seconds,
by `postgresql.process.holdups`.
"""

from collections.abc import Callable, Sequence

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.primitives.units import show_duration

CONFIRM_WITHIN = 1.0
"""Seconds that a stopping primary gives logical consumers to confirm the last changes."""
CANDIDATE_WITHIN = 10.0
"""Seconds for the candidate of a switchover to receive the last WAL. If it has not by then, the primary starts again."""
ARCHIVER_WITHIN = 10.0
"""Seconds for the archiver to archive one segment, in a stop after which no server would do that."""
CHECKPOINT_WITHIN = 300.0
"""Seconds for which the checkpoint before a stop may make no progress."""
CHECKPOINT_STEP = "waiting for a checkpoint; clients continue"
LONGEST_REPLAY = 5.0
"""Seconds of write downtime that a switchover accepts for a candidate whose replay cannot catch up."""
BRIEF_ROUND_S = 0.5
"""In a round of preparation as short as this, clients cannot write enough to make the shutdown long."""
SESSIONS_END_WITHIN = 5.0
"""Seconds for a terminated session to end."""
_OTHER_STEPS_S = 30.0
"""Seconds for the other steps of a stop: waiting for open transactions, pausing the poolers, and forcing the shutdown."""
_USEFUL_ROUND_RATIO = 0.8
"""A round of preparation counts as shorter if it takes at most this share of the round before."""
_MAX_CLIENTS_SHOWN = 3

SlotPatience = Callable[[str], float]
"""Returns the seconds for which a shutdown waits for the consumer of the logical slot with this name."""


def briefly(_slot: str) -> float:
    """Returns the usual `SlotPatience`. It suits a stop after which the consumer can fetch its last changes."""
    return CONFIRM_WITHIN


def is_worth_repeating(durations: Sequence[float]) -> bool:
    """Returns whether to prepare a stop once more, after rounds that took so many seconds each.

    Each round deals with what clients wrote during the previous round, so the rounds should get shorter. Another round is
    useless if the last one was brief already, or was hardly shorter than the one before it.
    """
    is_brief = bool(durations) and durations[-1] < BRIEF_ROUND_S
    has_stopped_shrinking = len(durations) > 1 and durations[-1] > _USEFUL_ROUND_RATIO * durations[-2]
    return not is_brief and not has_stopped_shrinking


def longest_stop(settings: Settings) -> float:
    """Returns the seconds from the request of a switchover until the primary is down, at most.

    A step that keeps making progress, such as a long checkpoint, may exceed this.
    """
    return CHECKPOINT_WITHIN + _OTHER_STEPS_S + settings.stop_timeout


def longest_restart(settings: Settings, start_timeout: float) -> float:
    """Returns the seconds that a restart may take. A `start_timeout` above `CHECKPOINT_WITHIN` extends that limit too."""
    longer_checkpoint_s = max(0.0, start_timeout - CHECKPOINT_WITHIN)
    start_s = max(start_timeout or settings.start_timeout, settings.ttl)
    return longest_stop(settings) + longer_checkpoint_s + start_s


def delaying_clients(server: ServerState) -> tuple[str, ...]:
    """Returns the clients that would delay a switchover.

    On a standby these are the sessions that its replay waits for. On a primary they are the logical consumers that have
    changes left to confirm.
    """
    if server.phase is not Phase.PRIMARY:
        return server.replay_blockers
    consumed_slots = (slot for slot in server.slots if slot.active and slot.type == "logical")
    return tuple(
        f"the logical consumer of the slot {slot.name}"
        for slot in consumed_slots
        if (slot.confirmed_flush_lsn or 0) < (server.lsn or 0)
    )


def show(clients: Sequence[str]) -> str:
    """Returns the first few clients as a list for a sentence, and how many more there are."""
    hidden_count = len(clients) - _MAX_CLIENTS_SHOWN
    return ", ".join(clients[:_MAX_CLIENTS_SHOWN]) + (f" and {hidden_count} more" if hidden_count > 0 else "")


def forecast(leader: PeerStatus | None, candidate: PeerStatus | None) -> tuple[str, ...]:
    """Returns a sentence for each of the two members that would disconnect clients in a switchover between them."""
    lines = []
    if leader is not None and leader.holdups:
        within = show_duration(CONFIRM_WITHIN)
        clients = show(leader.holdups)
        lines.append(
            f"{leader.name} will disconnect these clients unless they confirm all changes within {within}: {clients}."
        )
    if candidate is not None and candidate.holdups:
        lines.append(
            f"{candidate.name} will disconnect these clients, because its replay waits for them: {show(candidate.holdups)}."
        )
    return tuple(lines)
