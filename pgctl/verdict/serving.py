"""Checks of what keeps clients from connecting and committing, or soon will. Pure."""

from collections.abc import Iterator

from pgctl.model.server import serving
from pgctl.model.server.observations import ProbeTrouble
from pgctl.model.server.serving import Cause, Holder, Wraparound
from pgctl.primitives.units import show_bytes, show_duration
from pgctl.verdict import members
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading

SOON, VERY_SOON = 12 * 3600.0, 3600.0
"""Seconds until a disk is full that cause a warning, and an error."""

_FIXES: dict[str, str] = {
    Cause.DISK: "check the storage of its host with `journalctl -k` and `iostat -x 1`",
    Cause.POSTMASTER: "see with `ps -o pid,stat,wchan,cmd` on its host what the postmaster waits for, such as a pipe",
    Cause.SESSIONS: "fix the file or parameter that the error names. The server's log has the details",
    Cause.QUERIES: "see with `ps -o pid,stat,wchan,cmd` on its host what its processes wait for, or which one is stopped",
}


def probes(reading: Reading) -> Iterator[Finding]:
    """Reports servers that fail the probe, and warns of those that are too busy for a new session."""
    for answer in reading.answers:
        probe = answer.report.probe or ProbeTrouble()
        if answer.probe_failure:
            yield Finding(
                f"{answer.name} runs but does not serve clients",
                f"for {show_duration(probe.for_s or 0)}: {probe.why}",
                _FIXES.get(answer.probe_failure, reading.command("explain", answer.name)),
                answer.name,
            )
        elif busy := probe.busy:
            fix = "if it is overloaded, end idle or blocking sessions, or use a pooler. The agent leaves a busy server alone"
            yield Finding(f"{answer.name} opened no new session at the last probe", busy, fix, answer.name, Severity.WARNING)


def wraparound(reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        found = answer.report.wraparound or Wraparound()
        if answer.primary and found.age >= serving.WARNING_AGE:
            yield Finding(
                f"{answer.name} {'refuses writes to prevent' if found.stopped else 'approaches'} {found.ids} wraparound",
                f"{found.age:,} of {serving.ID_LIMIT:,} IDs are used, and {found.cause}",
                _wraparound_fix(reading, answer.name, found),
                answer.name,
                Severity.ERROR if found.age >= serving.CRITICAL_AGE else None,
            )


def _wraparound_fix(reading: Reading, member: str, found: Wraparound) -> str:
    def query(sql: str, database: str = "") -> str:
        return reading.command("query", "-m", member, *(("-d", database) if database else ()), "-c", sql)

    name = "'" + found.holder_name.replace("'", "''") + "'"
    process = found.holder_name if found.holder_name.isdecimal() else name
    first: dict[str, str] = {
        Holder.TRANSACTION: f"end that transaction with `{query(f'SELECT pg_terminate_backend({process})')}`",
        Holder.PREPARED: f"commit that transaction, or run `{query(f'ROLLBACK PREPARED {name}', found.holder_database)}`",
        Holder.SLOT: f"let its consumer catch up, or run `{query(f'SELECT pg_drop_replication_slot({name})')}`",
        Holder.STANDBY: "end the oldest transaction on that standby",
    }
    vacuum = query("VACUUM", found.database)  # FULL needs a transaction ID, and FREEZE does more than is needed
    return f"{first[found.holder]}. Then run `{vacuum}`" if found.holder in first else vacuum


def filling_disks(reading: Reading) -> Iterator[Finding]:
    """Reports disks that will be full soon at the present rate, however much is free."""
    for answer in reading.answers:
        for place, space in (answer.report.disk or {}).items():
            left = space.full_in_s
            if left is not None and left < SOON:
                free = show_bytes(space.free or 0)
                yield Finding(
                    f"the disk of {answer.name} for its {place} will be full in about {show_duration(left)}",
                    f"{free} are free, and the free space has been shrinking for ten minutes or more",
                    members.disk_fix(reading, answer.name, place),
                    answer.name,
                    Severity.ERROR if left < VERY_SOON else None,
                )
