"""Works out the state of a running server that gives the agent no session, from its files, processes and last known state.

A server that refuses a login is alive. A wrong password, a missing line in pg_hba.conf or too many clients say nothing about
its health, and stopping it would not help. The server counts as STARTING only while it serves no client at all: it answers
that it is starting or stopping, or every session fails on damaged files.

`phase_by_files` is the role that the server's files show, PRIMARY or STANDBY.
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

_CANNOT_CONNECT_NOW = "57P03"
"""With this SQLSTATE the server says that it starts, recovers after a crash, or shuts down."""
_DAMAGED_FILES_SQLSTATES = ("42501", "58", "XX")
"""SQLSTATEs for server files that are unreadable, missing or damaged."""
_ISREADY_ACCEPTING = 0
_ISREADY_REJECTING = 1
"""Exit statuses of pg_isready."""
_PROGRAM_TIMEOUT_S = 2.0
_STREAMING_TITLE = re.compile(r"(walreceiver|walsender) .*streaming ([0-9A-F]+/[0-9A-F]+)")
"""This takes the process type and the LSN from a title such as `postgres: walreceiver streaming 0/3000060`."""


class Attempt(NamedTuple):
    """An attempt to read the server's state has failed with this error."""

    error: ServerError
    began: float
    """This is in seconds since 1970."""
    backend: int | None
    """This process serves the agent's session, or has served the last one."""


def phase_by_answer(instance: Instance, attempt: Attempt, phase_by_files: Phase, deadline: Instant) -> Phase:
    """Returns STARTING or HUNG if the failed attempt shows that, and otherwise `phase_by_files` (PRIMARY or STANDBY).

    A primary that has written WAL meanwhile still works for its clients, whatever keeps the agent waiting.
    """
    error = attempt.error
    if isinstance(error, NoAnswer):
        has_written = phase_by_files is Phase.PRIMARY and (segments.last_write(instance) or 0) > attempt.began
        is_working = has_written or serving.is_only_busy(instance, attempt.backend)
        return phase_by_files if is_working else Phase.HUNG
    if isinstance(error, QueryFailed):  # the server gave a session and an answer, so it is up
        return phase_by_files
    if isinstance(error, SessionRefused):
        is_damaged = error.sqlstate.startswith(_DAMAGED_FILES_SQLSTATES) and not _can_use_other_database(instance, deadline)
        return Phase.STARTING if is_damaged or error.sqlstate == _CANNOT_CONNECT_NOW else phase_by_files
    # The connection has failed without a word from the server, so pg_isready is asked whether it accepts any.
    status = _run_pg_isready(instance, deadline)
    if status == _ISREADY_ACCEPTING:
        return phase_by_files
    return Phase.STARTING if status == _ISREADY_REJECTING else Phase.HUNG


def _can_use_other_database(instance: Instance, deadline: Instant) -> bool:
    """Returns whether another database than the agent's can be used. The session there ends at once, to disturb nothing."""
    try:
        connection.local(instance, "heartbeat", deadline, database=serving.OTHER_DATABASE).close()
    except ServerError:
        return False
    return True


def _run_pg_isready(instance: Instance, deadline: Instant) -> int | None:
    """Returns the status of pg_isready, trying every address: a socket may be gone, or a certificate expired."""
    addresses = {connection.local_host(instance, socket=False), *map(str, instance.socket_directories)}
    status = None
    for address in sorted(addresses):
        command = ["pg_isready", "-h", address, "-p", str(instance.section.port), "-t", "1"]
        until = Instant(min(deadline, instance.clock.now() + _PROGRAM_TIMEOUT_S))
        with suppress(ServerError):
            status = instance.run(command, until).status
        if status in (_ISREADY_ACCEPTING, _ISREADY_REJECTING):
            break
    return status


def role(control: ControlData | None, phase_by_files: Phase) -> Phase:
    """Returns PRIMARY or STANDBY according to pg_control, or `phase_by_files` if pg_control is unclear."""
    phase_by_state = {"in production": Phase.PRIMARY, "in archive recovery": Phase.STANDBY}
    return phase_by_state.get(control.state, phase_by_files) if control is not None else phase_by_files


def bring_up_to_date(
    instance: Instance, last: ServerState, phase: Phase, control: ControlData | None, postmaster: Postmaster
) -> ServerState:
    """Returns `last`, an earlier state of the same postmaster, updated from pg_control, pg_wal and the process titles.

    Each of these gives only a lower bound of the server's WAL position, so the largest is taken.
    """
    streamed = _streamed_lsns(postmaster)
    timeline = segments.newest_timeline(instance) or last.timeline
    if phase is Phase.PRIMARY:
        return replace(
            last,
            phase=phase,
            timeline=timeline,
            checkpoint_timeline=control.checkpoint_timeline if control else last.checkpoint_timeline,
            lsn=_largest(last.lsn, streamed.get("walsender"), control.checkpoint_lsn if control else None),
        )
    is_streaming = "walreceiver" in streamed
    received = _largest(last.receive_lsn, streamed.get("walreceiver"))
    replayed = _largest(last.replay_lsn, control.minimum_recovery_lsn if control else None)
    known_lsn = _largest(received, replayed)
    if known_lsn and timeline and not is_streaming:  # no title shows how much was received, so the WAL itself is read
        received = waldump.find_end(instance, timeline, known_lsn, instance.after(_PROGRAM_TIMEOUT_S))
    return replace(
        last,
        phase=phase,
        timeline=timeline,
        lsn=_largest(received, replayed),
        receive_lsn=received,
        replay_lsn=replayed,
        replication_state="streaming" if is_streaming else None,
        upstream_lsn=last.upstream_lsn if is_streaming else None,
    )


def _largest(*positions: Lsn | None) -> Lsn | None:
    return max(filter(None, positions), default=None)


def _streamed_lsns(postmaster: Postmaster) -> dict[str, Lsn]:
    """Returns the highest LSN in the titles of the server's processes, for the keys "walreceiver" and "walsender"."""
    highest: dict[str, Lsn] = {}
    for title in postmasters.titles(postmaster).values():
        if match := _STREAMING_TITLE.search(title):
            process_type, lsn = match.groups()
            highest[process_type] = max(lsns.parse(lsn), highest.get(process_type, Lsn(0)))
    return highest
