"""The state of a running server that refuses the agent a session, from its files, its processes and its last known state.

A refusal shows that the server is alive. A wrong password, a missing line in pg_hba.conf or too many clients say nothing
about its health, and stopping it would not help. It counts as starting only while it serves no client at all: either it says
so, or every session fails on damaged files.
"""

import re
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from pgctl.model.server.server_state import ControlData, Phase, Postmaster, ServerState
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import postmasters, serving
from pgctl.postgresql.sql import connection
from pgctl.postgresql.sql.connection import NoAnswer, QueryFailed, SessionRefused
from pgctl.postgresql.wal import segments, waldump
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_NOT_YET = "57P03"
"""cannot_connect_now: it starts, recovers after a crash, or shuts down."""
_DAMAGED = ("42501", "58", "XX")
"""SQLSTATEs for server files that are unreadable, missing or damaged."""
_ACCEPTS, _REJECTS = 0, 1
"""Exit statuses of pg_isready."""
_ASK_WITHIN = 2.0
_STREAMING = re.compile(r"(walreceiver|walsender) .*streaming ([0-9A-F]+/[0-9A-F]+)")


class Attempt(NamedTuple):
    """An attempt to read the server's state has failed with this error."""

    error: ServerError
    began: float
    """This is in seconds since 1970."""
    backend: int | None
    """This process serves the agent's session, or has served the last one."""


def phase_by_answer(instance: Instance, attempt: Attempt, up: Phase, deadline: Instant) -> Phase:
    """`up`, STARTING or HUNG, by the error that ended a session or a query.

    A primary that has written WAL meanwhile still works for its clients, whatever keeps the agent waiting.
    """
    error = attempt.error
    if isinstance(error, NoAnswer):
        has_written = up is Phase.PRIMARY and (segments.last_write(instance) or 0) > attempt.began
        return up if has_written or serving.only_busy(instance, attempt.backend) else Phase.HUNG
    if isinstance(error, QueryFailed):
        return up
    if isinstance(error, SessionRefused):
        damaged = error.sqlstate.startswith(_DAMAGED) and not _serves_elsewhere(instance, deadline)
        return Phase.STARTING if damaged or error.sqlstate == _NOT_YET else up
    status = _ask(instance, deadline)
    return up if status == _ACCEPTS else Phase.STARTING if status == _REJECTS else Phase.HUNG


def _serves_elsewhere(instance: Instance, deadline: Instant) -> bool:
    """Whether another database than the agent's can be used. The session there ends at once, to disturb nothing."""
    try:
        connection.local(instance, "heartbeat", deadline, database=serving.ELSEWHERE).close()
    except ServerError:
        return False
    return True


def _ask(instance: Instance, deadline: Instant) -> int | None:
    """The status of pg_isready, trying every address: a socket may be gone, or a certificate expired."""
    addresses = {connection.local_host(instance, socket=False), *map(str, instance.socket_directories)}
    said = None
    for address in sorted(addresses):
        command = ["pg_isready", "-h", address, "-p", str(instance.section.port), "-t", "1"]
        until = Instant(min(deadline, instance.clock.now() + _ASK_WITHIN))
        with suppress(ServerError):
            said = instance.run(command, until).status
        if said in (_ACCEPTS, _REJECTS):
            break
    return said


def role(control: ControlData | None, by_signal: Phase) -> Phase:
    """PRIMARY or STANDBY, by pg_control, or by the signal files if that is unclear."""
    said = {"in production": Phase.PRIMARY, "in archive recovery": Phase.STANDBY}
    return said.get(control.state, by_signal) if control is not None else by_signal


def bring_up_to_date(
    instance: Instance, last: ServerState, phase: Phase, control: ControlData | None, postmaster: Postmaster
) -> ServerState:
    """Updates `last`, a state of the same postmaster, from the server's files and process titles."""
    streamed = _streamed(postmaster)
    timeline = segments.newest_timeline(instance) or last.timeline
    if phase is Phase.PRIMARY:
        return replace(
            last,
            phase=phase,
            timeline=timeline,
            checkpoint_timeline=control.checkpoint_timeline if control else last.checkpoint_timeline,
            lsn=_largest(last.lsn, streamed.get("walsender"), control.checkpoint_lsn if control else None),
        )
    streams = "walreceiver" in streamed
    received = _largest(last.receive_lsn, streamed.get("walreceiver"))
    replayed = _largest(last.replay_lsn, control.minimum_recovery_lsn if control else None)
    known = _largest(received, replayed)
    if known and timeline and not streams:
        received = waldump.find_end(instance, timeline, known, instance.after(_ASK_WITHIN))
    return replace(
        last,
        phase=phase,
        timeline=timeline,
        lsn=_largest(received, replayed),
        receive_lsn=received,
        replay_lsn=replayed,
        replication_state="streaming" if streams else None,
        upstream_lsn=last.upstream_lsn if streams else None,
    )


def _largest(*positions: Lsn | None) -> Lsn | None:
    return max(filter(None, positions), default=None)


def _streamed(postmaster: Postmaster) -> dict[str, Lsn]:
    """How far WAL was received and sent, by the titles of the server's processes."""
    found: dict[str, Lsn] = {}
    for title in postmasters.titles(postmaster).values():
        said = _STREAMING.search(title)
        if said is not None:
            found[said[1]] = max(lsns.parse(said[2]), found.get(said[1], Lsn(0)))
    return found
