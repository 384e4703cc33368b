"""These checks read the members' answers: their reachability, roles, clocks, replay, disks and versions. They do no I/O."""

import re
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.member import Role, State
from pgctl.model.overview import agent_advice
from pgctl.model.overview.pictures import Source
from pgctl.model.reports.peer_status import AccessProblem, PeerStatus
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.observations import WalPositions
from pgctl.model.settings.managed_parameters import NOT_BELOW_PRIMARY
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.units import parse_bool, show_bytes, show_duration, show_list, show_moment, show_version
from pgctl.verdict import trials
from pgctl.verdict.finding import ANY_MEMBER, Finding, Severity
from pgctl.verdict.reading import MUCH_WAL, Reading

MAX_CLOCK_SKEW_S = 5.0
"""Seconds by which clocks may differ. Answers take up to three seconds, and their dates have whole seconds."""
LOW_SPACE = 0.15
"""A file system of which only this fraction is free causes a warning."""
CRITICAL_SPACE = 0.05
"""A file system of which only this fraction is free causes an error."""
NORMAL_REPLAY_LAG_BYTES = 16 * 1024**2
NORMAL_REPLAY_LAG_S = 300.0
"""A busy standby normally stays below at least one of these two lags."""
_INSTALL_NEWEST_AND_THEN = "install the newest version on every host, and then"
_FINISH_MIGRATION = "finish the move between Patroni and pgctl-agent on the other hosts, the leader's last"
_LAST_RELEASE = "ae2f61ff"
_LAST_RELEASE_AT = "20270105134605"
"""The time of that commit, as the version of a build has it (scripts/build_backend.py)."""

_OLDEST_TRANSACTIONS = (
    "SELECT pid, usename, now() - xact_start AS since, left(query, 60) AS query FROM pg_stat_activity "
    "WHERE xact_start IS NOT NULL AND pid <> pg_backend_pid() ORDER BY xact_start LIMIT 5"
)
_OLDEST_SLOTS = "SELECT slot_name, active, restart_lsn, wal_status FROM pg_replication_slots ORDER BY restart_lsn LIMIT 5"
_LARGEST_DATABASES = (
    "SELECT datname, pg_size_pretty(pg_database_size(oid)) AS size FROM pg_database "
    "ORDER BY pg_database_size(oid) DESC LIMIT 5"
)


def unreachable_agents(reading: Reading, *, from_here: bool = False) -> Iterator[Finding]:
    """Reports agents that do not answer. Another check reports those whose key is also gone from the DCS.

    The table of checks calls this twice. With `from_here` it reports the agents that have reported to the DCS recently: such
    an agent probably runs, and is unreachable only from this host. Without `from_here` it reports the others, which is the
    graver finding.
    """
    without_key = membership.silent_members(reading.cluster) if reading.cluster else {}
    for answer in reading.answers:
        member_picture = reading.picture.members.get(answer.name)
        has_recent_key = member_picture is not None and member_picture.source is Source.DCS
        is_case_of_this_call = has_recent_key if from_here else not has_recent_key
        if not (answer.answered or answer.is_cut_short) and answer.name not in without_key and is_case_of_this_call:
            symptom = "answers, and refuses this command" if answer.refused else "is unreachable"
            start_failure = reading.agent_start_failure(answer.name)
            yield Finding(
                f"the agent of {answer.name} {symptom}",
                answer.problem or "it has published no address of its API",
                start_failure.hint if start_failure else _agent_fix(reading, answer),
                answer.name,
                cause=error_messages.show([start_failure], reading.now) if start_failure else "",
            )


def _agent_fix(reading: Reading, answer: PeerStatus) -> str:
    """Returns the fix for an agent that does not answer with its member's state."""
    if answer.access_problem is not None:
        return _ACCESS_FIXES[answer.access_problem]
    if answer.other_agent:
        return f"check restapi.connect_address of {answer.name}, because {answer.problem}"
    member_picture = reading.picture.members.get(answer.name)
    log_location = agent_advice.describe_log(reading.picture.cluster, answer.name, reading.answers)
    # If the member's key is fresh, or its server answers, the host is up. Then a firewall is the likely cause.
    if member_picture is not None and member_picture.source is Source.DCS and member_picture.member.api_url:
        subject = "its server answers, and its agent" if answer.name in reading.listening else "its agent"
        return (
            f"check whether a firewall blocks {member_picture.member.api_url}: {subject} has reported to the DCS "
            f"within the last {show_duration(member_picture.age or 0)}. Otherwise read {log_location}"
        )
    # `unserved` means that the host has refused the connection, so that no agent listens there.
    if member_picture is not None and (answer.name in reading.listening or member_picture.streams) and not answer.unserved:
        api_url = member_picture.member.api_url
        sign = "answers" if answer.name in reading.listening else "is listed as streaming"
        return f"check whether a firewall blocks {api_url}, because its server {sign}. Otherwise read {log_location}"
    # Without the address of its server, nothing tells a lost host from a closed port.
    member = member_picture.member if member_picture is not None else None
    if member is not None and member.api_url and not member.conn_url and not answer.unserved:
        return f"check whether its host is up, and whether a firewall blocks {member.api_url}. Otherwise read {log_location}"
    return agent_advice.for_unreachable_agent(reading.known_cluster, answer.name, reading.answers)


_ACCESS_FIXES = {
    AccessProblem.PASSWORD: "set ctl.authentication here to an account of the section restapi in its configuration file",
    AccessProblem.NOT_ALLOWED: "add this host to restapi.allowlist in its configuration file",
    AccessProblem.CLIENT_CERTIFICATE: "set ctl.certfile and ctl.keyfile here to a certificate that its CA has signed",
    AccessProblem.AGENT_CERTIFICATE: "set ctl.cacert here to the CA that has signed its certificate",
    AccessProblem.EXPIRED_CERTIFICATE: "renew the expired certificate: ctl.certfile here, or restapi.certfile there",
}


def split_brain(reading: Reading) -> Iterator[Finding]:
    """Reports a second server that is a primary. Only answers count: a key in the DCS may be a former primary's."""
    names = [answer.name for answer in reading.answers if answer.role == Role.PRIMARY and answer.state == State.RUNNING]
    upgrade = reading.known_cluster.upgrade if reading.known_cluster else UpgradePlan()
    # In a major upgrade, the subscriber of the logical replication runs as a primary on purpose.
    names = [name for name in names if not upgrade.is_upgrade_subscriber(name)]
    if len(names) > 1:
        others = " and ".join(name for name in names if name != reading.last_leader)
        yield Finding(
            f"{' and '.join(names)} run as primaries at once",
            f"each of their agents reports a running primary, and the leader is {reading.last_leader or 'unknown'}",
            f"keep clients away from {others}, and save what they wrote there. "
            "Its agent stops that primary, unless the cluster is in maintenance mode",
        )


def leader_partitioned(reading: Reading) -> Iterator[Finding]:
    """Reports a leader whose agent hangs, or cannot read the DCS although this process can.

    Such a leader cannot update its key, so the checks that read the DCS do not see its problems.
    """
    cluster = reading.cluster
    leader = reading.answer_by_name.get(cluster.leader_name or "") if cluster is not None else None
    if cluster is None or leader is None or not leader.primary:
        return
    last_cycle_age_s = leader.report.looked_age_s or 0.0
    if last_cycle_age_s > cluster.settings.ttl:
        evidence = f"its last cycle began {show_duration(last_cycle_age_s)} ago"
        remedy = f"look for the cause in {agent_advice.describe_log(cluster, leader.name, reading.answers)}"
        yield Finding(f"the agent of the leader {leader.name} hangs", evidence, remedy, leader.name)
    elif reading.cannot_read_dcs(leader) and not reading.lacks_writes(leader.name):  # another check reports that
        can_hand_over = leader.failsafe is True and leader.knows_failsafe_handover and not cluster.settings.pause
        alternative = (
            f". If a standby is eligible, `{reading.command('switchover')}` moves the primary" if can_hand_over else ""
        )
        yield Finding(
            f"the leader {leader.name} cannot reach the DCS",
            f"its agent has not read the DCS for {show_duration(leader.dcs_unseen_for)}",
            f"check the network between {leader.name} and the servers of the DCS{alternative}",
            leader.name,
        )


def clock_offsets(answers: Iterable[PeerStatus], now: datetime) -> dict[str, float]:
    """Returns by how many seconds the clock of each member that has just answered is ahead of `now`."""
    offsets = {}
    for answer in answers:
        try:
            # This is the Date header of the HTTP answer.
            date = parsedate_to_datetime(answer.date)
        except ValueError:
            continue
        offsets[answer.name] = (date.replace(tzinfo=date.tzinfo or UTC) - now).total_seconds()
    return offsets


def clock_skew(reading: Reading) -> Iterator[Finding]:
    """Reports clocks that differ from the median of all members and this host."""
    offset_by_host = {"this host": 0.0, **clock_offsets(reading.answers, reading.now)}
    offsets = sorted(offset_by_host.values())
    median = offsets[(len(offsets) - 1) // 2]  # of two middle values, the lower one
    agreeing_hosts = [name for name, offset in offset_by_host.items() if abs(offset - median) <= MAX_CLOCK_SKEW_S]
    for name, offset in offset_by_host.items():
        if abs(offset - median) > MAX_CLOCK_SKEW_S:
            direction = "ahead" if offset > median else "behind"
            yield Finding(
                f"the clock of {name} is {show_duration(abs(offset - median))} {direction}",
                f"compared with {', '.join(agreeing_hosts)}",
                "run `timedatectl set-ntp true` on that host",
                name if name in reading.answer_by_name else "",
            )


def replay_lag(reading: Reading) -> Iterator[Finding]:
    """Reports standbys that receive WAL and do not apply it. One tagged nofailover may be delayed on purpose."""
    for answer in reading.answers:
        wal = answer.report.wal or WalPositions()
        tags = answer.report.tags or {}
        lag_bytes = (answer.received or 0) - (answer.replayed or 0)
        if answer.replayed is None or lag_bytes <= 0 or tags.get("nofailover") or answer.restored_to:
            continue
        last_replayed_at, _ = json_values.timestamp(wal.replayed_timestamp)
        lag_s = (reading.now - last_replayed_at).total_seconds() if last_replayed_at else 0.0
        is_far_behind = lag_bytes > MUCH_WAL or (lag_bytes > NORMAL_REPLAY_LAG_BYTES and lag_s > NORMAL_REPLAY_LAG_S)
        pending = {parameter.name for parameter in answer.report.pending_restart_reason or () if not parameter.waits}
        if wal.paused and (limits := sorted(pending & NOT_BELOW_PRIMARY)):
            # PostgreSQL pauses if the primary has a higher limit, and shuts down if it is then told to resume.
            evidence = f"replay is paused, and a restart is pending for {show_list(limits)}"
            remedy = reading.command("restart", answer.name)
        elif wal.paused:
            evidence = "replay is paused"
            remedy = reading.command("query", "-m", answer.name, "-c", "SELECT pg_wal_replay_resume()")
        elif is_far_behind and answer.report.replay_delayed:
            evidence = "it has a recovery_min_apply_delay"
            remedy = f"remove the delay from {answer.name}. If it is intended, give that member the tag nofailover"
        elif is_far_behind:
            evidence = "replay is slow, or waits for a query there"
            list_oldest = reading.command("query", "-m", answer.name, "-c", _OLDEST_TRANSACTIONS)
            remedy = f"if a query holds up replay, end it. To list the oldest ones, run `{list_oldest}`"
        else:
            continue
        if last_replayed_at:
            evidence += f"; its data is from {show_moment(last_replayed_at)}"
        problem = f"{answer.name} has {show_bytes(lag_bytes)} of WAL that it has not replayed"
        yield Finding(problem, evidence, remedy, answer.name)


def low_disk_space(reading: Reading) -> Iterator[Finding]:
    """Reports file systems of the data directory or of pg_wal that are nearly full."""
    for answer in reading.answers:
        for directory, (free, total, _) in (answer.report.disk or {}).items():
            if free is None or not total or free / total > LOW_SPACE:
                continue
            yield Finding(
                f"{answer.name} has {show_bytes(free)} left for its {directory}",
                f"{free / total:.0%} of {show_bytes(total)} is free",
                disk_fix(reading, answer.name, directory),
                answer.name,
                Severity.ERROR if free / total <= CRITICAL_SPACE else None,
            )


def disk_fix(reading: Reading, name: str, directory: str) -> str:
    """Returns the fix for a full disk, with a query for the likely cause: slots for pg_wal, and otherwise databases."""
    show_usage = reading.command("query", "-m", name, "-c", _OLDEST_SLOTS if directory == "pg_wal" else _LARGEST_DATABASES)
    return (
        "make the file system larger, or free disk space on it. Never delete files in pg_wal. "
        f"To see what uses the space, run `{show_usage}`"
    )


def archive_failures(reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        if failure := answer.report.archive_failure:
            show_command = reading.command("query", "-m", answer.name, "-c", "SHOW archive_command")
            cause = error_messages.show(answer.report.errors_about(Subject.ARCHIVE), reading.now)
            see_log = "" if cause else ". The server's log has its output"
            yield Finding(
                f"{answer.name} does not archive its WAL",
                f"the archiver's last attempt failed, on {failure}",
                f"fix what makes archive_command fail, and archiving resumes{see_log}. "
                f"To see the command, run `{show_command}`",
                answer.name,
                cause=cause,
            )


def undelivered_alerts(reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        published = answer.report.alerts or {}
        for key, message_kind in (("failure", "an alert"), ("heartbeat_failure", "the heartbeat")):
            if failure := json_values.text(published.get(key)):
                test = reading.command("notify", "--test")
                remedy = f"correct the setting `notify`, or make sure that the receiver can be reached. Then run `{test}`"
                yield Finding(f"{answer.name} could not deliver {message_kind}", failure, remedy, answer.name)


def unusable_rewind(reading: Reading) -> Iterator[Finding]:
    """Reports the members on which pg_rewind cannot be used."""
    yield from trials.rewind_without_password(reading)
    names = [answer.name for answer in reading.answers if answer.report.can_rewind is False]
    if not names:
        return
    if reading.cluster is not None and not reading.cluster.settings.postgresql.get("use_pg_rewind"):
        evidence = "the setting postgresql.use_pg_rewind is off"
        remedy = reading.command("edit-config", "-s", "postgresql.use_pg_rewind=true")
    elif reading.cluster is not None and _has_no_hints(reading.cluster):
        evidence = "wal_log_hints is off, and without it pg_rewind needs data checksums"
        remedy = reading.command("edit-config", "-p", "wal_log_hints=on")
    else:
        evidence = "pg_rewind is not installed there, its own file turns it off, or its server runs without wal_log_hints"
        restart = reading.command("restart", "--pending")
        remedy = (
            "install pg_rewind there, or remove `use_pg_rewind: false` from its own file. "
            f"If wal_log_hints waits for a restart, run `{restart}`"
        )
    yield Finding(f"pg_rewind cannot be used on {', '.join(names)}", evidence, remedy)


def _has_no_hints(cluster: Cluster) -> bool:
    parameters = json_values.fields(cluster.settings.postgresql.get("parameters"))
    return parse_bool(parameters.get("wal_log_hints")) is False


def server_versions(reading: Reading) -> Iterator[Finding]:
    """Reports different server versions. A member that has another major version because of an upgrade is ignored."""
    upgrade = reading.cluster.upgrade if reading.cluster else UpgradePlan()

    def version(answer: PeerStatus) -> str:
        differs_on_purpose = upgrade.is_upgrade_subscriber(answer.name)
        return show_version(answer.version) if answer.version and not differs_on_purpose else ""

    return _differing_versions(
        reading, "servers", version, f"{_INSTALL_NEWEST_AND_THEN} run `{reading.command_to_update_servers()}`"
    )


def unsupported_agents(reading: Reading) -> Iterator[Finding]:
    """Reports the agents from before the last release, beside which this one does not work."""
    for answer in reading.answers:
        if _precedes_last_release(version := answer.report.pgctl_version or ""):
            yield Finding(
                f"the agent of {answer.name} is too old for this pgctl",
                f"it runs {version}, a build from before the release {_LAST_RELEASE}",
                f"update it to {_LAST_RELEASE} first, as docs/reference/upgrade-notes.md says",
                answer.name,
            )


def _precedes_last_release(version: str) -> bool:
    """Returns False also if the version does not tell, as that of an editable installation."""
    if build := re.match(r"1\.0\.1\.dev(2[0-9]{13})\+", version):
        return build[1] < _LAST_RELEASE_AT
    return version.startswith(("0.", "1.0.0"))


def agent_versions(reading: Reading) -> Iterator[Finding]:
    """Reports agents with different programs or versions."""
    mixes_patroni_and_pgctl = len({answer.patroni for answer in reading.answers if answer.software}) > 1
    remedy = _FINISH_MIGRATION if mixes_patroni_and_pgctl else f"{_INSTALL_NEWEST_AND_THEN} {reading.how_to_update_agents()}"
    for finding in _differing_versions(reading, "agents", lambda answer: answer.software, remedy):
        yield finding._replace(follows=(("unsupported-agent", ANY_MEMBER),))


def _differing_versions(
    reading: Reading, programs: str, version_of: Callable[[PeerStatus], str], remedy: str
) -> Iterator[Finding]:
    members_by_version: dict[str, list[str]] = {}
    for answer in reading.answers:
        if version := version_of(answer):
            members_by_version.setdefault(version, []).append(answer.name)
    if len(members_by_version) > 1:
        evidence = "; ".join(f"{version} on {', '.join(names)}" for version, names in sorted(members_by_version.items()))
        yield Finding(f"the {programs} have different versions", evidence, reading.once_all_run(remedy))
