"""These checks report what keeps clients from connecting and committing, or soon will. They do no I/O.

The *probe* is an agent's regular test of whether its own server still serves clients.
"""

from collections.abc import Iterator

from pgctl.model.server import serving
from pgctl.model.server.observations import ProbeTrouble
from pgctl.model.server.serving import Cause, Holder, Wraparound
from pgctl.primitives.units import show_bytes, show_duration
from pgctl.verdict import members, waits
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading

FULL_WARNING_S = 12 * 3600.0
"""A disk that will be full within this many seconds causes a warning."""
FULL_ERROR_S = 3600.0
"""A disk that will be full within this many seconds causes an error."""

_FIX_BY_PROBE_FAILURE: dict[str, str] = {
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
            fix = _FIX_BY_PROBE_FAILURE.get(answer.probe_failure, reading.explain_command(answer.name))
            yield Finding(
                f"{answer.name} runs but does not serve clients",
                f"for {show_duration(probe.for_s or 0)}: {probe.why}",
                waits.sentences(fix, waits.advice(reading, answer.name)),
                answer.name,
            )
        elif why_busy := probe.busy:
            fix = "if it is overloaded, end idle or blocking sessions, or use a pooler. The agent leaves a busy server alone"
            yield Finding(
                f"{answer.name} opened no new session at the last probe", why_busy, fix, answer.name, Severity.WARNING
            )


def wraparound(reading: Reading) -> Iterator[Finding]:
    """Reports a primary that is close to the wraparound of its transaction IDs or multixact IDs."""
    for answer in reading.answers:
        usage = answer.report.wraparound or Wraparound()
        if answer.primary and usage.age >= serving.WARNING_AGE:
            yield Finding(
                f"{answer.name} {'refuses writes to prevent' if usage.stopped else 'approaches'} {usage.ids} wraparound",
                f"{usage.age:,} of {serving.ID_LIMIT:,} IDs are used, and {usage.cause}",
                _wraparound_fix(reading, answer.name, usage),
                answer.name,
                Severity.ERROR if usage.age >= serving.CRITICAL_AGE else None,
            )


def _wraparound_fix(reading: Reading, member: str, usage: Wraparound) -> str:
    """Returns how to end what holds back VACUUM, if that is known, and the command for the VACUUM itself."""

    def query(sql: str, database: str = "") -> str:
        options = ("-d", database) if database else ()
        return reading.command("query", "-m", member, *options, "-c", sql)

    # The *holder* is what holds back VACUUM. Its name is a pid, or the name of a prepared transaction or of a slot. Each
    # command is built from that name, and only the one for the holder's kind is used.
    holder_literal = "'" + usage.holder_name.replace("'", "''") + "'"
    pid = usage.holder_name if usage.holder_name.isdecimal() else holder_literal
    terminate = query(f"SELECT pg_terminate_backend({pid})")
    roll_back = query(f"ROLLBACK PREPARED {holder_literal}", usage.holder_database)
    drop_slot = query(f"SELECT pg_drop_replication_slot({holder_literal})")
    advice_by_holder: dict[str, str] = {
        Holder.TRANSACTION: f"end that transaction with `{terminate}`",
        Holder.PREPARED: f"commit that transaction, or run `{roll_back}`",
        Holder.SLOT: f"let its consumer catch up, or run `{drop_slot}`",
        Holder.STANDBY: "end the oldest transaction on that standby",
    }
    # Not FULL, which needs a transaction ID, nor FREEZE, which takes longer. It may run for hours all the same.
    vacuum = query("VACUUM", usage.database) + " --statement-timeout 0"
    return f"{advice_by_holder[usage.holder]}. Then run `{vacuum}`" if usage.holder in advice_by_holder else vacuum


def filling_disks(reading: Reading) -> Iterator[Finding]:
    """Reports disks that will be full soon at the present rate, however much is free."""
    for answer in reading.answers:
        for directory, space in (answer.report.disk or {}).items():
            full_in_s = space.full_in_s
            if full_in_s is not None and full_in_s < FULL_WARNING_S:
                free = show_bytes(space.free or 0)
                yield Finding(
                    f"the disk of {answer.name} for its {directory} will be full in about {show_duration(full_in_s)}",
                    f"{free} are free, and the free space has been shrinking for ten minutes or more",
                    members.disk_fix(reading, answer.name, directory),
                    answer.name,
                    Severity.ERROR if full_in_s < FULL_ERROR_S else None,
                )
