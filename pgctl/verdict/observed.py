"""Checks of what the members observe on their hosts and in their servers. Pure."""

import json
import shlex
from collections.abc import Iterator, Mapping

from pgctl.model.members.member import State
from pgctl.model.reports import agent_links
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.observations import Edit, Limit, UnreachedAgent
from pgctl.primitives.units import show_bytes, show_count
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.members import NO_SPACE
from pgctl.verdict.reading import Reading

REPEATED_CRASHES = 3
_NEEDED = {"max_wal_senders": 2, "max_replication_slots": 1}
"""How many must be free for a clone, which streams WAL beside the files, through a temporary slot."""
_NEARLY = 0.8
"""The fraction of max_slot_wal_keep_size from which a slot is about to be lost."""
_WHO_USES = {
    "max_wal_senders": "SELECT pid, usename, application_name, client_addr, state FROM pg_stat_replication",
    "max_replication_slots": "SELECT slot_name, slot_type, active FROM pg_replication_slots",
}


def _reports(reading: Reading) -> Iterator[tuple[str, MemberReport]]:
    """Yields each running member's name and report. That of a server that is down is out of date."""
    return ((answer.name, answer.report) for answer in reading.answers if answer.state == State.RUNNING)


def crashes(reading: Reading) -> Iterator[Finding]:
    """Reports servers that keep crashing. PostgreSQL recovers so quickly that a cycle may never see it."""
    series = reading.cluster.backend_crash_counts(reading.now.timestamp()) if reading.cluster else {}
    explained = series if len(series) > 1 else {}
    if explained:
        yield _crashes_follow_primary(reading, series)
    for answer in reading.answers:
        said = answer.report.errors_about(Subject.CRASH)
        is_logged = any(error.times >= REPEATED_CRASHES for error in said)
        is_counted = series.get(answer.name, 0) >= REPEATED_CRASHES  # the agent may be unable to read the log
        if answer.name not in explained and (is_logged or is_counted):
            remedy = (
                "fix the cause that the message names. Signal 9 usually means that the host ran out of memory, which "
                "`journalctl -k` shows. For another signal, the server's log has the statement that was running"
            )
            cause = error_messages.show(said, reading.now)
            follows = (("standby", answer.name), ("leader", answer.name))
            evidence = "its log says so" if is_logged else f"its agent has counted {series[answer.name]} crashes"
            yield Finding(f"the server of {answer.name} keeps crashing", evidence, remedy, answer.name, None, cause, follows)


def _crashes_follow_primary(reading: Reading, series: Mapping[str, int]) -> Finding:
    leader = reading.answer_by_name.get(reading.last_leader)
    counted = ", ".join(f"{times} on {name}" for name, times in series.items())
    return Finding(
        f"{sum(series.values())} crashes have followed the primary from member to member, so a query is the likely cause",
        f"a server process of the primary has crashed {sum(series.values())} times ({counted})",
        'find the statement after "Failed process was running" in the server\'s log, and keep the application from retrying '
        "it. Signal 9 usually means that it ran out of memory. A failover does not help",
        cause=error_messages.show(leader.report.errors_about(Subject.CRASH), reading.now) if leader else "",
    )


def checksum_failures(reading: Reading) -> Iterator[Finding]:
    everyone = dict(_reports(reading))
    for name, own in everyone.items():
        if not (own.damaged_pages or own.checksum_failures):
            continue
        sound = [
            other
            for other, theirs in everyone.items()
            if own.damaged_pages and {*own.damaged_pages} <= {*(theirs.sound_pages or ())} and not theirs.checksum_failures
        ]
        counted = (
            f"{show_count(row.failures, 'failure')} in {row.database or 'the shared catalogs'}"
            for row in own.checksum_failures or ()
        )
        evidence = "; ".join((*map(str, own.damaged_pages or ()), *counted))
        has = f"{' and '.join(sound)} {'has' if len(sound) == 1 else 'have'} a sound copy"
        problem = f"pages of {name} fail their checksum, and {has if sound else 'no sound copy is known'}"
        yield Finding(problem, evidence, _checksum_fix(reading, name, sound), name)


def _checksum_fix(reading: Reading, name: str, sound: list[str]) -> str:
    if not sound:
        return (
            "keep the data of every member. `pg_basebackup` of another one verifies all of its pages; if none is sound, "
            "restore a backup. After a repair, `SELECT pg_stat_reset()` in that database ends this finding"
        )
    replace = f"check the disk of {name}, and replace its data with `{reading.command('reinit', name, '--from-leader')}`"
    if reading.last_leader in sound:
        return replace
    return f"`{reading.command('switchover', '--candidate', sound[0])}`. Then {replace}"


def obstructing_files(reading: Reading) -> Iterator[Finding]:
    """Reports the first file on each member that would make a clone or a rewind fail."""
    for name, own in _reports(reading):
        files = sorted(
            (each for each in own.obstacles or () if each.stops_clone or own.can_rewind),
            key=lambda each: not each.stops_clone,
        )
        if files:
            what = f"a clone or rewind from {name}" if files[0].stops_clone else f"a rewind of {name}"
            evidence = "; ".join(f"{file.path}: {file.reason}" for file in files)
            listed = shlex.join(file.path for file in files)
            remedy = f"move these files out of the data directory, or let the server's user read and write them: {listed}"
            yield Finding(f"{what} would fail on {files[0].path}: {files[0].reason}", evidence, remedy, name)


def exhausted_limits(reading: Reading) -> Iterator[Finding]:
    for name, own in _reports(reading):
        for limit in own.limits or ():
            if limit.holder and limit.used >= _NEARLY * limit.most:
                problem = f"the slot {limit.holder} on {name} has nearly used up {limit.parameter}"
                evidence = f"it holds {show_bytes(limit.used)}, and is lost beyond {show_bytes(limit.most)}"
                raise_limit = reading.command("edit-config", "-p", f"{limit.parameter}=SIZE")
                remedy = f"let its standby catch up, or raise the limit with `{raise_limit}`"
                yield Finding(problem, evidence, remedy, name)
            elif limit.parameter in _NEEDED and limit.most - limit.used < _NEEDED[limit.parameter]:
                problem = f"{name} uses {limit.used} of its {limit.most} {limit.parameter}"
                evidence = (
                    f"a clone needs {_NEEDED[limit.parameter]} of them, and a standby that reconnects may need as many"
                )
                yield Finding(problem, evidence, _limit_fix(reading, name, limit), name)


def _limit_fix(reading: Reading, name: str, limit: Limit) -> str:
    who = reading.command("query", "-m", name, "-c", _WHO_USES[limit.parameter])
    more = reading.command("edit-config", "-p", f"{limit.parameter}={limit.most + 10}")
    restart = reading.command("restart", "--pending")
    return f"list them with `{who}`, and free those that are not needed. Or raise the limit with `{more}` and `{restart}`"


def full_volumes(reading: Reading) -> Iterator[Finding]:
    """Reports what `members.disks` does not: volumes of tablespaces and logs, and the inodes of all."""
    for answer in reading.answers:
        for volume in answer.report.volumes or ():
            remedy = f"on its host, make the file system of {volume.path} larger, or remove what is not needed there"
            if volume.place not in ("data", "pg_wal") and volume.total and volume.free / volume.total <= NO_SPACE:
                problem = f"{answer.name} has {show_bytes(volume.free)} left for its {volume.place} in {volume.path}"
                yield Finding(
                    problem, f"{volume.free / volume.total:.0%} of {show_bytes(volume.total)}", remedy, answer.name
                )
            elif volume.inodes and volume.free_inodes / volume.inodes <= NO_SPACE:
                problem = f"{answer.name} has {show_count(volume.free_inodes, 'inode')} left for its {volume.place}"
                yield Finding(problem, f"of {volume.inodes} in {volume.path}; each file needs one", remedy, answer.name)


def manual_edits(reading: Reading) -> Iterator[Finding]:
    for name, own in _reports(reading):
        for edit in own.edits or ():
            changes = (*(f"added: {line}" for line in edit.added), *(f"removed: {line}" for line in edit.removed))
            evidence = "; ".join(changes) or "its lines are in another order"
            problem = f"{edit.path} on {name} was changed by hand, and the agent will overwrite it"
            drop = reading.command("reload", name)
            yield Finding(
                problem, evidence, f"to keep the change, {_keep(reading, name, edit)}. To undo it, run `{drop}`", name
            )


def _keep(reading: Reading, name: str, edit: Edit) -> str:
    if edit.is_local:
        return f"repeat it under postgresql.{edit.key} in the agent's configuration file on {name}, and reload"
    if not edit.values:
        return f"repeat it under postgresql.{edit.key} in `{reading.command('edit-config')}`"
    if edit.key == "parameters":
        words = [word for value in edit.values for word in ("-p", value)]
    else:
        words = ["-s", f"postgresql.{edit.key}={json.dumps(edit.values, ensure_ascii=False)}"]
    return f"run `{reading.command('edit-config', *words)}`"


def virtual_address(reading: Reading) -> Iterator[Finding]:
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
    """Reports the agents that answer the caller, and that other members cannot reach."""
    by_target: dict[str, dict[str, UnreachedAgent]] = {}
    for answer in reading.answers:
        for agent in (
            agent_links.unreached_by(answer.name, reading.cluster, reading.answer_by_name) if reading.cluster else ()
        ):
            by_target.setdefault(agent.name, {})[answer.name] = agent
    for name, by_observer in by_target.items():
        address = next(iter(by_observer.values())).address
        yield Finding(
            f"{' and '.join(by_observer)} cannot reach the agent of {name} at {address}",
            "; ".join(f"{observer}: {agent.problem}" for observer, agent in by_observer.items()),
            f"let the other members connect to {address}: check the firewalls, their certificates, and "
            f"restapi.connect_address of {name}",
            name,
        )
