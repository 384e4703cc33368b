"""Checks of what the members answered. Pure."""

from collections.abc import Callable, Iterator
from datetime import UTC
from email.utils import parsedate_to_datetime

from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.member import Role, State
from pgctl.model.overview import agent_advice
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.observations import WalPositions
from pgctl.model.stored import membership
from pgctl.model.values import json_values
from pgctl.primitives.units import show_bytes, show_duration, show_moment, show_version
from pgctl.verdict import trials
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import MUCH_WAL, Reading

APART = 5.0
"""Seconds by which clocks may differ. Answers take up to three seconds, and their dates have whole seconds."""
LOW_SPACE, NO_SPACE = 0.15, 0.05
"""The free fractions of a file system that cause a warning, and an error."""
SEGMENT, LATE = 16 * 1024**2, 300.0
"""The replay lag in bytes, and in seconds. A busy standby normally stays below at least one of them."""
_INSTALL = "install the newest version on every host, and then"
_ONE_PROGRAM = "finish the move between Patroni and pgctl-agent on the other hosts, the leader's last"

_HOLDS_REPLAY = (
    "SELECT pid, usename, now() - xact_start AS since, left(query, 60) AS query FROM pg_stat_activity "
    "WHERE xact_start IS NOT NULL AND pid <> pg_backend_pid() ORDER BY xact_start LIMIT 5"
)
_HELD_BY_SLOTS = "SELECT slot_name, active, restart_lsn, wal_status FROM pg_replication_slots ORDER BY restart_lsn LIMIT 5"
_SIZES = (
    "SELECT datname, pg_size_pretty(pg_database_size(oid)) AS size FROM pg_database "
    "ORDER BY pg_database_size(oid) DESC LIMIT 5"
)


def unreachable_agents(reading: Reading, *, from_here: bool = False) -> Iterator[Finding]:
    """Reports agents that do not answer. Another check reports those whose key is also gone from the DCS.

    `from_here` selects those for which the picture goes by the DCS, because they may be unreachable only for the caller.
    """
    silent = membership.silent(reading.cluster) if reading.cluster else {}
    for answer in reading.answers:
        shown = reading.picture.members.get(answer.name)
        by_key = shown is not None and shown.source is Source.DCS
        if not answer.answered and answer.name not in silent and from_here is by_key:
            does = "answers, and refuses this command" if answer.refused else "is unreachable"
            refusal = reading.agent_start_failure(answer.name)
            yield Finding(
                f"the agent of {answer.name} {does}",
                answer.problem or "it has published no address of its API",
                refusal.hint if refusal else _agent_fix(reading, answer),
                answer.name,
                cause=error_messages.show([refusal], reading.now) if refusal else "",
            )


def _agent_fix(reading: Reading, answer: PeerStatus) -> str:
    """Returns the fix for an agent that does not answer with its member's state."""
    if answer.access_problem is not None:
        return _ACCESS_FIXES[answer.access_problem]
    if answer.other_agent:
        return f"check restapi.connect_address of {answer.name}, because {answer.problem}"
    shown = reading.picture.members.get(answer.name)
    log = agent_advice.log(reading.picture.cluster, answer.name, reading.answers)
    if shown is not None and shown.source is Source.DCS and shown.member.api_url:
        runs = "its server answers, and its agent" if answer.name in reading.listening else "its agent"
        return (
            f"check whether a firewall blocks {shown.member.api_url}: {runs} has reported to the DCS within the last "
            f"{show_duration(shown.age or 0)}. Otherwise read {log}"
        )
    if shown is not None and answer.name in reading.listening and not answer.unserved:
        return f"check whether a firewall blocks {shown.member.api_url}, because its server answers. Otherwise read {log}"
    return agent_advice.find_cause(reading.known_cluster, answer.name, reading.answers)


_ACCESS_FIXES = {
    AccessProblem.PASSWORD: "set ctl.authentication here to an account of the section restapi in its configuration file",
    AccessProblem.NOT_ALLOWED: "add this host to restapi.allowlist in its configuration file",
    AccessProblem.CLIENT_CERTIFICATE: "set ctl.certfile and ctl.keyfile here to a certificate that its CA has signed",
    AccessProblem.AGENT_CERTIFICATE: "set ctl.cacert here to the CA that has signed its certificate",
    AccessProblem.EXPIRED_CERTIFICATE: "renew the expired certificate: ctl.certfile here, or restapi.certfile there",
}


def split_brain(reading: Reading) -> Iterator[Finding]:
    """Reports a second server that accepts writes. Only answers count: a key in the DCS may be a former primary's."""
    names = [each.name for each in reading.answers if each.role == Role.PRIMARY and each.state == State.RUNNING]
    plan = reading.known_cluster.upgrade if reading.known_cluster else UpgradePlan()
    names = [name for name in names if not plan.is_upgrade_subscriber(name)]
    if len(names) > 1:
        others = " and ".join(name for name in names if name != reading.last_leader)
        yield Finding(
            f"{' and '.join(names)} accept writes at once",
            f"each of their agents reports a running primary, and the leader is {reading.last_leader or 'unknown'}",
            f"keep clients away from {others}, and save what they wrote there. "
            "Its agent stops that primary, unless the cluster is in maintenance mode",
        )


def leader_partitioned(reading: Reading) -> Iterator[Finding]:
    """Reports a leader that does not read the DCS, although the caller can. Its key no longer shows its problems."""
    cluster = reading.cluster
    leader = reading.answer_by_name.get(cluster.leader_name or "") if cluster is not None else None
    if cluster is None or leader is None or not leader.primary:
        return
    if (age := leader.report.looked_age_s or 0.0) > cluster.settings.ttl:
        evidence = f"its last cycle began {show_duration(age)} ago"
        remedy = f"look for the cause in {agent_advice.log(cluster, leader.name, reading.answers)}"
        yield Finding(f"the agent of the leader {leader.name} hangs", evidence, remedy, leader.name)
    elif reading.cannot_read_dcs(leader):
        can_hand_over = leader.failsafe is True and leader.knows_failsafe_handover
        otherwise = f", or move the primary with `{reading.command('switchover')}`" if can_hand_over else ""
        yield Finding(
            f"the leader {leader.name} cannot reach the DCS",
            f"its agent last read the DCS {show_duration(leader.dcs_unseen_for)} ago",
            f"check the network between {leader.name} and the servers of the DCS{otherwise}",
            leader.name,
        )


def clock_skew(reading: Reading) -> Iterator[Finding]:
    """Reports clocks that differ from the median of all members and this host."""
    ahead = {"this host": 0.0}
    for answer in reading.answers:
        try:
            date = parsedate_to_datetime(answer.date)
        except ValueError:
            continue
        ahead[answer.name] = (date.replace(tzinfo=date.tzinfo or UTC) - reading.now).total_seconds()
    usual = sorted(ahead.values())[(len(ahead) - 1) // 2]
    for name, seconds in ahead.items():
        if abs(seconds - usual) > APART:
            word = "ahead" if seconds > usual else "behind"
            yield Finding(
                f"the clock of {name} is {show_duration(abs(seconds - usual))} {word}",
                f"compared with {', '.join(other for other in ahead if abs(ahead[other] - usual) <= APART)}",
                "run `timedatectl set-ntp true` on that host",
                name if name in reading.answer_by_name else "",
            )


def replay_lag(reading: Reading) -> Iterator[Finding]:
    """Reports standbys that receive WAL and do not apply it. One tagged nofailover may be delayed on purpose."""
    for answer in reading.answers:
        wal = answer.report.wal or WalPositions()
        tags = answer.report.tags or {}
        behind = (answer.received or 0) - (answer.replayed or 0)
        if answer.replayed is None or behind <= 0 or tags.get("nofailover") or answer.restored_to:
            continue
        last, _ = json_values.timestamp(wal.replayed_timestamp)
        late = (reading.now - last).total_seconds() if last else 0.0
        paused = wal.paused
        if not paused and behind <= MUCH_WAL and (behind <= SEGMENT or late <= LATE):
            continue
        sql = "SELECT pg_wal_replay_resume()" if paused else _HOLDS_REPLAY
        remedy = reading.command("query", "-m", answer.name, "-c", sql)
        yield Finding(
            f"{answer.name} has {show_bytes(behind)} of WAL that it has not replayed",
            ("replay is paused" if paused else "replay is slow, or waits for a query there")
            + (f"; its data is from {show_moment(last)}" if last else ""),
            remedy if paused else f"if a query holds up replay, end it. To list the oldest ones, run `{remedy}`",
            answer.name,
        )


def low_disk_space(reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        for place, (free, total, _) in (answer.report.disk or {}).items():
            if free is None or not total or free / total > LOW_SPACE:
                continue
            yield Finding(
                f"{answer.name} has {show_bytes(free)} left for its {place}",
                f"{free / total:.0%} of {show_bytes(total)} is free",
                disk_fix(reading, answer.name, place),
                answer.name,
                Severity.ERROR if free / total <= NO_SPACE else None,
            )


def disk_fix(reading: Reading, name: str, place: str) -> str:
    """Returns the fix, with a query for the likely cause: slots on a file system for pg_wal alone, else tables."""
    what = reading.command("query", "-m", name, "-c", _HELD_BY_SLOTS if place == "pg_wal" else _SIZES)
    return (
        "make the file system larger, or free disk space on it. Never delete files in pg_wal. "
        f"To see what uses the space, run `{what}`"
    )


def archive_failures(reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        if failure := answer.report.archive_failure:
            shown = reading.command("query", "-m", answer.name, "-c", "SHOW archive_command")
            cause = error_messages.show(answer.report.errors_about(Subject.ARCHIVE), reading.now)
            where = "" if cause else ". The server's log has its output"
            yield Finding(
                f"{answer.name} does not archive its WAL",
                f"the archiver's last attempt failed, on {failure}",
                f"fix what makes archive_command fail, and archiving resumes{where}. To see the command, run `{shown}`",
                answer.name,
                cause=cause,
            )


def undelivered_alerts(reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        published = answer.report.alerts or {}
        for key, what in (("failure", "an alert"), ("heartbeat_failure", "the heartbeat")):
            if failure := json_values.text(published.get(key)):
                test = reading.command("notify", "--test")
                remedy = f"correct the setting `notify`, or make sure that the receiver can be reached. Then run `{test}`"
                yield Finding(f"{answer.name} could not deliver {what}", failure, remedy, answer.name)


def unusable_rewind(reading: Reading) -> Iterator[Finding]:
    yield from trials.rewind_without_password(reading)
    unable = [answer.name for answer in reading.answers if answer.report.can_rewind is False]
    if not unable:
        return
    wanted = reading.cluster is None or reading.cluster.settings.postgresql.get("use_pg_rewind")
    yield Finding(
        f"pg_rewind cannot be used on {', '.join(unable)}",
        "pg_rewind is not installed there, or the server has neither data checksums nor wal_log_hints"
        if wanted
        else "the setting postgresql.use_pg_rewind is off",
        reading.command("edit-config", *(("-p", "wal_log_hints=on") if wanted else ("-s", "postgresql.use_pg_rewind=true"))),
    )


def server_versions(reading: Reading) -> Iterator[Finding]:
    """Reports different server versions. A member that has another major version because of an upgrade is ignored."""
    plan = reading.cluster.upgrade if reading.cluster else UpgradePlan()

    def version(answer: PeerStatus) -> str:
        meant = plan.is_upgrade_subscriber(answer.name)
        return show_version(answer.version) if answer.version and not meant else ""

    return _apart(reading, "servers", version, f"{_INSTALL} run `{reading.command_to_update_servers()}`")


def agent_versions(reading: Reading) -> Iterator[Finding]:
    is_mixed = len({answer.patroni for answer in reading.answers if answer.software}) > 1
    remedy = _ONE_PROGRAM if is_mixed else f"{_INSTALL} {reading.how_to_update_agents()}"
    return _apart(reading, "agents", lambda answer: answer.software, remedy)


def _apart(reading: Reading, what: str, version_of: Callable[[PeerStatus], str], remedy: str) -> Iterator[Finding]:
    found: dict[str, list[str]] = {}
    for answer in reading.answers:
        if text := version_of(answer):
            found.setdefault(text, []).append(answer.name)
    if len(found) > 1:
        evidence = "; ".join(f"{text} on {', '.join(names)}" for text, names in sorted(found.items()))
        yield Finding(f"the {what} have different versions", evidence, remedy)
