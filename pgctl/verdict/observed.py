"""These checks read what the agents observe on their hosts and in their servers, such as crashes. They do no I/O."""

import json
import shlex
from collections.abc import Iterator, Mapping

from pgctl.model.event_history import leader_change
from pgctl.model.members.member import State
from pgctl.model.reports import agent_links
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.model.server.observations import Edit, Limit, UnreachedAgent
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import is_in_future, show_bytes, show_count
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.members import CRITICAL_SPACE
from pgctl.verdict.reading import Reading

REPEATED_CRASHES = 3
"""A server that has crashed this many times is reported."""
_CRASH_REPORTED_FOR_S = 24 * 3600
_NEEDED_FOR_CLONE = {"max_wal_senders": 2, "max_replication_slots": 1}
"""A clone needs this many free WAL senders and slots: it streams WAL beside the files, through a temporary slot."""
_SLOT_WARNING_FRACTION = 0.8
"""The fraction of max_slot_wal_keep_size from which a slot is about to be lost."""
_CRASH_REMEDY = (
    "fix the cause that the message names. Signal 9 usually means that the host ran out of memory, which "
    "`journalctl -k` shows. For another signal, the server's log has the statement that was running"
)
_USAGE_QUERIES = {
    "max_wal_senders": "SELECT pid, usename, application_name, client_addr, state FROM pg_stat_replication",
    "max_replication_slots": "SELECT slot_name, slot_type, active FROM pg_replication_slots",
}


def _running_reports(reading: Reading) -> Iterator[tuple[str, MemberReport]]:
    """Yields each running member's name and report. The report about a server that is down is out of date."""
    return ((answer.name, answer.report) for answer in reading.answers if answer.state == State.RUNNING)


def crashes(reading: Reading) -> Iterator[Finding]:
    """Reports servers that keep crashing. PostgreSQL recovers so quickly that a cycle may never see it."""
    crash_counts = reading.cluster.backend_crash_counts(reading.now.timestamp()) if reading.cluster else {}
    # The DCS counts the crashes of primaries. If several members have had some, one finding stands for all of them.
    has_hit_several_members = len(crash_counts) > 1
    if has_hit_several_members:
        yield _crashes_follow_primary(reading, crash_counts)
    for answer in reading.answers:
        if has_hit_several_members and answer.name in crash_counts:
            continue
        crash_errors = answer.report.errors_about(Subject.CRASH)
        is_logged = any(error.times >= REPEATED_CRASHES for error in crash_errors)
        is_counted = crash_counts.get(answer.name, 0) >= REPEATED_CRASHES  # the agent may be unable to read the log
        if is_logged or is_counted:
            cause = error_messages.show(crash_errors, reading.now)
            follows = (("standby", answer.name), ("leader", answer.name))
            evidence = "its log says so" if is_logged else f"its agent has counted {crash_counts[answer.name]} crashes"
            problem = f"the server of {answer.name} keeps crashing"
            yield Finding(problem, evidence, _CRASH_REMEDY, answer.name, cause=cause, follows=follows)


def recent_crashes(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports what each member has logged about its crashes of the last day. A recovery does not remove their cause."""
    now = reading.now.timestamp()
    errors_by_member: dict[str, list[ErrorMessage]] = {}
    for crash in leader_change.logged_crashes(cluster.known_events):
        at = leader_change.time_of(crash).timestamp()
        if now - at < _CRASH_REPORTED_FOR_S and not is_in_future(at, now) and cluster.member(crash.member):
            errors_by_member.setdefault(crash.member, []).append(ErrorMessage(Subject.CRASH, crash.why, last=at))
    for name, errors in errors_by_member.items():
        yield Finding(
            f"the server of {name} has crashed within the last 24 hours",
            f"`{reading.command('history', '--events')}` shows it",
            _CRASH_REMEDY,
            name,
            cause=error_messages.show(errors[-REPEATED_CRASHES:], reading.now),
            follows=(("crash", name), ("crash", "")),
        )


def _crashes_follow_primary(reading: Reading, crash_counts: Mapping[str, int]) -> Finding:
    """Returns the one finding for crashes on several members, each of which was the primary at the time."""
    leader = reading.leader_answer
    total = sum(crash_counts.values())
    per_member = ", ".join(f"{times} on {name}" for name, times in crash_counts.items())
    return Finding(
        f"{total} crashes have followed the primary from member to member, so a query is the likely cause",
        f"a server process of the primary has crashed {total} times ({per_member})",
        'find the statement after "Failed process was running" in the server\'s log, and keep the application from retrying '
        "it. Signal 9 usually means that it ran out of memory. A failover does not help",
        cause=error_messages.show(leader.report.errors_about(Subject.CRASH), reading.now) if leader else "",
    )


def checksum_failures(reading: Reading) -> Iterator[Finding]:
    """Reports members with pages that fail their checksum, and names the members that have a sound copy."""
    reports = dict(_running_reports(reading))
    for name, report in reports.items():
        if not (report.damaged_pages or report.checksum_failures):
            continue
        sound_members = [other for other, other_report in reports.items() if _has_sound_copy(other_report, report)]
        counts = (
            f"{show_count(row.failures, 'failure')} in {row.database or 'the shared catalogs'}"
            for row in report.checksum_failures or ()
        )
        evidence = "; ".join((*map(str, report.damaged_pages or ()), *counts))
        if sound_members:
            copies = f"{' and '.join(sound_members)} {'has' if len(sound_members) == 1 else 'have'} a sound copy"
        else:
            copies = "no sound copy is known"
        problem = f"pages of {name} fail their checksum, and {copies}"
        yield Finding(problem, evidence, _checksum_fix(reading, name, sound_members), name)


def _has_sound_copy(report: MemberReport, damaged: MemberReport) -> bool:
    """Returns whether a member has verified all the pages that are damaged on another, and has no failure of its own."""
    if not damaged.damaged_pages or report.checksum_failures:
        return False
    return set(damaged.damaged_pages) <= set(report.sound_pages or ())


def _checksum_fix(reading: Reading, name: str, sound_members: list[str]) -> str:
    if not sound_members:
        return (
            "keep the data of every member. `pg_basebackup` of another one verifies all of its pages; if none is sound, "
            "restore a backup. After a repair, `SELECT pg_stat_reset()` in that database ends this finding"
        )
    reinitialize = (
        f"check the disk of {name}, and replace its data with `{reading.command('reinit', name, '--from-leader')}`"
    )
    if reading.last_leader in sound_members:  # the clone comes from the leader, so that must have a sound copy first
        return reinitialize
    return f"`{reading.command('switchover', '--candidate', sound_members[0])}`. Then {reinitialize}"


def obstructing_files(reading: Reading) -> Iterator[Finding]:
    """Reports the first file on each member that would make a clone or a rewind fail."""
    for name, report in _running_reports(reading):
        # A file that does not stop a clone stops only a rewind, so it matters only where pg_rewind is used.
        files = [file for file in report.obstacles or () if file.stops_clone or report.can_rewind]
        files.sort(key=lambda file: not file.stops_clone)
        if files:
            operation = f"a clone or rewind from {name}" if files[0].stops_clone else f"a rewind of {name}"
            evidence = "; ".join(f"{file.path}: {file.reason}" for file in files)
            paths = shlex.join(file.path for file in files)
            remedy = f"move these files out of the data directory, or let the server's user read and write them: {paths}"
            yield Finding(f"{operation} would fail on {files[0].path}: {files[0].reason}", evidence, remedy, name)


def exhausted_limits(reading: Reading) -> Iterator[Finding]:
    """Reports slots that are close to max_slot_wal_keep_size, and servers with too few free WAL senders or slots."""
    for name, report in _running_reports(reading):
        for limit in report.limits or ():
            # `most` is the value of the parameter. Only a limit per slot has a `holder`, which is that slot.
            if limit.holder and limit.used >= _SLOT_WARNING_FRACTION * limit.most:
                problem = f"the slot {limit.holder} on {name} has nearly used up {limit.parameter}"
                evidence = f"it holds {show_bytes(limit.used)}, and is lost beyond {show_bytes(limit.most)}"
                raise_limit = reading.command("edit-config", "-p", f"{limit.parameter}=SIZE")
                remedy = f"let its standby catch up, or raise the limit with `{raise_limit}`"
                yield Finding(problem, evidence, remedy, name)
            elif limit.parameter in _NEEDED_FOR_CLONE and limit.most - limit.used < _NEEDED_FOR_CLONE[limit.parameter]:
                problem = f"{name} uses {limit.used} of its {limit.most} {limit.parameter}"
                needed = _NEEDED_FOR_CLONE[limit.parameter]
                evidence = f"a clone needs {needed} of them, and a standby that reconnects may need as many"
                yield Finding(problem, evidence, _limit_fix(reading, name, limit), name)


def _limit_fix(reading: Reading, name: str, limit: Limit) -> str:
    list_users = reading.command("query", "-m", name, "-c", _USAGE_QUERIES[limit.parameter])
    raise_limit = reading.command("edit-config", "-p", f"{limit.parameter}={limit.most + 10}")
    restart = reading.command("restart", "--pending")
    return (
        f"list them with `{list_users}`, and free those that are not needed. "
        f"Or raise the limit with `{raise_limit}` and `{restart}`"
    )


def full_volumes(reading: Reading) -> Iterator[Finding]:
    """Reports what `members.low_disk_space` does not: full volumes of tablespaces and logs, and a lack of inodes on any."""
    for answer in reading.answers:
        for volume in answer.report.volumes or ():
            remedy = f"on its host, make the file system of {volume.path} larger, or remove what is not needed there"
            if volume.place not in ("data", "pg_wal") and volume.total and volume.free / volume.total <= CRITICAL_SPACE:
                problem = f"{answer.name} has {show_bytes(volume.free)} left for its {volume.place} in {volume.path}"
                yield Finding(
                    problem, f"{volume.free / volume.total:.0%} of {show_bytes(volume.total)}", remedy, answer.name
                )
            elif volume.inodes and volume.free_inodes / volume.inodes <= CRITICAL_SPACE:
                problem = f"{answer.name} has {show_count(volume.free_inodes, 'inode')} left for its {volume.place}"
                yield Finding(problem, f"of {volume.inodes} in {volume.path}; each file needs one", remedy, answer.name)


def manual_edits(reading: Reading) -> Iterator[Finding]:
    """Reports changes by hand in the files that the agent writes."""
    for name, report in _running_reports(reading):
        for edit in report.edits or ():
            changes = (*(f"added: {line}" for line in edit.added), *(f"removed: {line}" for line in edit.removed))
            evidence = "; ".join(changes) or "its lines are in another order"
            problem = f"{edit.path} on {name} was changed by hand, and the agent will overwrite it"
            reload = reading.command("reload", name)
            remedy = f"to keep the change, {_how_to_keep_edit(reading, name, edit)}. To undo it, run `{reload}`"
            yield Finding(problem, evidence, remedy, name)


def unread_files(reading: Reading) -> Iterator[Finding]:
    """Reports the agents whose own file has changed since they read it."""
    for answer in reading.answers:
        if answer.report.needs_reload:
            yield Finding(
                f"the configuration file of {answer.name} has changed, and was not reloaded",
                "its agent reports this",
                f"run `{reading.command('reload', answer.name)}`, because a restart of the server does not read that file",
                answer.name,
                follows=(("next-start", answer.name),),
            )


def _how_to_keep_edit(reading: Reading, name: str, edit: Edit) -> str:
    if edit.is_local:
        return f"repeat it under postgresql.{edit.key} in the agent's configuration file on {name}, and reload"
    # The agent publishes no values if they contain a secret, so no complete command can be given.
    if not edit.values:
        return f"repeat it under postgresql.{edit.key} in `{reading.command('edit-config')}`"
    if edit.key == "parameters":
        words = [word for value in edit.values for word in ("-p", value)]
    else:
        words = ["-s", f"postgresql.{edit.key}={json.dumps(edit.values, ensure_ascii=False)}"]
    return f"run `{reading.command('edit-config', *words)}`"


def virtual_address(reading: Reading) -> Iterator[Finding]:
    """Reports a virtual address that several hosts hold at once."""
    proxy = reading.known_cluster.settings.proxy if reading.known_cluster else None
    holders = [answer.name for answer in reading.answers if answer.report.holds_address]
    if proxy is not None and len(holders) > 1:
        yield Finding(
            f"{' and '.join(holders)} hold the virtual address {proxy.virtual_address} at once",
            "it is on a network interface of each, so keepalived on these hosts cannot reach each other",
            "let VRRP (IP protocol 112, by multicast) pass between the hosts. Where the network drops it, as in most "
            "clouds, use a load balancer in place of the virtual address",
            severity=Severity.ERROR,
        )


def unreached_agents(reading: Reading) -> Iterator[Finding]:
    """Reports the agents that answer this process, but that other members cannot reach."""
    if not reading.cluster:
        return
    failures_by_target: dict[str, dict[str, UnreachedAgent]] = {}
    for answer in reading.answers:
        for agent in agent_links.unreached_by(answer.name, reading.cluster, reading.answer_by_name):
            failures_by_target.setdefault(agent.name, {})[answer.name] = agent
    for name, by_observer in failures_by_target.items():
        address = next(iter(by_observer.values())).address
        yield Finding(
            f"{' and '.join(by_observer)} cannot reach the agent of {name} at {address}",
            "; ".join(f"{observer}: {agent.problem}" for observer, agent in by_observer.items()),
            f"let the other members connect to {address}: check the firewalls, their certificates, and "
            f"restapi.connect_address of {name}",
            name,
        )
