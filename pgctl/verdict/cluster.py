"""These checks read the cluster's documents in the DCS: alarms, slots, settings and what members publish. They do no I/O."""

from collections.abc import Iterator

from pgctl.model.event_history.events import EventKind
from pgctl.model.failover.election import Reason
from pgctl.model.members.member import Member, State, slot_name
from pgctl.model.overview import agent_advice, restarts
from pgctl.model.server import saved_slots
from pgctl.model.settings import pair_setting, settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_bytes, show_list
from pgctl.verdict import availability, blockers
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import MUCH_WAL, Reading

_CONSUME_OR_DROP = "start its consumer, and let it catch up. If the slot is no longer needed, run `{}`"


def alarms(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports a DCS that answers and accepts no writes. Only etcd says so itself."""
    for alarm in cluster.alarms:
        yield Finding(alarm.problem, "the DCS has raised an alarm", alarm.remedy)
    if not cluster.alarms and (refusals := reading.refused_writes):
        error = next(iter(refusals.values()))
        remedy = error.hint or "check that the DCS has free space, and that the members' login may write to it"
        problem = f"the DCS accepts no writes from {show_list(list(refusals))}"
        yield Finding(problem, "the agents report this", remedy, cause=error.message, quoted=error.message)


def ineligible_standbys(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports standbys that stream, but could not be promoted."""
    members_with_problems = availability.problems_by_member(reading.picture).keys()
    if not cluster.leader:
        return
    for name, blocker in sorted(reading.outcome.blockers.items()):
        # Any standby may become a synchronous one, and the tag nofailover is intended.
        if blocker is None or blocker.reason in (Reason.NOT_SYNCHRONOUS, Reason.NOFAILOVER):
            continue
        # Another check reports a member that has a problem. A subscriber in a major upgrade is no standby.
        if name in members_with_problems or cluster.upgrade.is_upgrade_subscriber(name):
            continue
        if reading.statuses[name].answered and not reading.lacks_writes(name):  # `alarms` reports that
            evidence = f"{name} {blocker.text}."
            yield Finding(f"{name} is not eligible for promotion", evidence, blockers.fix(reading, name, blocker), name)


def maintenance_mode(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    if not cluster.settings.pause:
        return
    pause = next((event for event in reversed(cluster.event_history.events) if event.what == EventKind.PAUSE), None)
    if pause is None:
        evidence = "the event history does not say since when"
    elif pause.by:
        evidence = f"since {pause.at}, by {pause.by}"
    else:
        evidence = f"since {pause.at}"
    yield Finding("the cluster is in maintenance mode", evidence, reading.command("resume"))


def slots_retaining_wal(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports slots that retain more WAL than the leader would keep for itself."""
    for name, position in sorted(cluster.status.slots.items()):
        # `optime` is the leader's last published WAL position.
        retained_bytes = cluster.status.optime - position
        if retained_bytes <= MUCH_WAL:
            continue
        owner, remedy = _slot_owner_and_remedy(cluster, reading, name)
        yield Finding(f"the slot {name} holds {show_bytes(retained_bytes)} of WAL", f"it belongs to {owner}", remedy)


def _slot_owner_and_remedy(cluster: Cluster, reading: Reading, name: str) -> tuple[str, str]:
    """Returns whom the slot with that name serves, and what an operator can do to release its WAL."""
    member_by_slot = {slot_name(member.name): member.name for member in cluster.members}
    if name in member_by_slot:
        owner = f"the member {member_by_slot[name]}"
        reinit = reading.command("reinit", member_by_slot[name])
        remedy = f"let {member_by_slot[name]} stream and catch up, and its slot advances. If it cannot, run `{reinit}`"
    # The leader retains a member's slot for a while after the member's key has expired.
    elif name in cluster.status.retain_slots:
        owner = "a member that is unreachable"
        program = agent_advice.describe_units(cluster, name, reading.answers)
        remedy = f"start {program} on its host. If the host is permanently lost, run `{reading.command('forget', name)}`"
    elif name in cluster.settings.slots:
        owner = "the setting `slots`"
        remedy = _CONSUME_OR_DROP.format(reading.command("edit-config", "-s", f"slots.{name}=null"))
    elif name == pair_setting.SLOT and cluster.settings.pair is not None:
        owner = f"the standby cluster {cluster.settings.pair.partner}"
        remedy = "let it catch up, or if it is permanently lost, run `pgctl unpair`. The WAL goes before the disk is full"
    elif cluster.upgrade.keeps_slot(name):
        owner = f"the rollback to PostgreSQL {cluster.upgrade.former}"
        remedy = (
            f"look for the cause in the server log of {cluster.upgrade.keeper}, "
            f"or give up the rollback with `{reading.command('upgrade', '--finish')}`"
        )
    else:
        owner = "a lost logical slot, as its copy" if name.startswith(saved_slots.PREFIX) else "another program"
        drop = reading.command("query", "-r", "leader", "-c", f"SELECT pg_drop_replication_slot($${name}$$)")
        remedy = _CONSUME_OR_DROP.format(drop)
    return owner, remedy


def pending_restarts(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports all pending restarts as one finding, because one command restarts the members in the right order."""
    due = [member for member in cluster.members if restarts.is_due(cluster, member)]
    members_by_changes: dict[str, list[str]] = {}
    for member in due:
        changes = ", ".join(f"{change.name}: {change.old} -> {change.new}" for change in member.pending_restart_reason)
        members_by_changes.setdefault(changes or "the parameters are not reported", []).append(member.name)
    if due:
        evidence = "; ".join(f"{changes} (on {', '.join(names)})" for changes, names in members_by_changes.items())
        remedy = reading.command("restart", "--pending")
        if silent := [member.name for member in due if _is_silent(reading, member.name)]:
            remedy = f"if the REST API of {show_list(silent)} answers again, run `{remedy}`"
        elif cluster.leader is None and not cluster.settings.pause:
            remedy = f"if a member holds the leader lock again, run `{remedy}`"
        elif _lacks_standby_to_try_changes(cluster):
            remedy = f"if a standby runs again, `{remedy}` lets that one try them before the primary"
        elif idle := [member.name for member in due if _cannot_replay_limit(reading, member)]:
            remedy = f"if WAL reaches {show_list(idle)} again, run `{remedy}`"
        elif idle := [member.name for member in due if _may_lack_wal_for_limit(reading, member)]:
            condition = f"if a limit such as max_connections is lowered, wait until WAL reaches {show_list(idle)} again"
            remedy = f"{condition}, and then run `{remedy}`"
        elif all(_may_await_delayed_limit(reading, member) for member in due):
            remedy = f"if a standby is delayed, wait until it has replayed the primary's restart, and then run `{remedy}`"
        yield Finding("changed parameters wait for a restart", evidence, restarts.blocker(cluster) or remedy)


def _is_silent(reading: Reading, name: str) -> bool:
    return name in reading.answer_by_name and not reading.has_answered(name)


def _cannot_replay_limit(reading: Reading, member: Member) -> bool:
    """Returns whether a standby must first replay a lowered limit, and lacks the stream that would bring it."""
    return _gets_no_wal(reading, member) and bool(restarts.blocked_limits(member))


def _may_lack_wal_for_limit(reading: Reading, member: Member) -> bool:
    """Returns whether that may be so for a standby of Patroni, which does not say which limits are blocked."""
    answer = reading.answer_by_name.get(member.name)
    return answer is not None and answer.patroni and restarts.may_lower_limits(member) and _gets_no_wal(reading, member)


def _gets_no_wal(reading: Reading, member: Member) -> bool:
    return member.name in reading.picture.without_wal(among=reading.picture.members)


def _may_await_delayed_limit(reading: Reading, member: Member) -> bool:
    """Returns whether a standby of Patroni may be delayed, so that a restart would not lower its limits yet."""
    answer = reading.answer_by_name.get(member.name)
    return answer is not None and restarts.may_lower_limits(member) and reading.picture.may_be_delayed(answer)


def _lacks_standby_to_try_changes(cluster: Cluster) -> bool:
    """Returns whether the leader would be skipped even after all running standbys had restarted."""
    tried = {
        str(member.name): restarts.testable_changes(member) for member in cluster.members if member.state == State.RUNNING
    }
    return restarts.why_untried(cluster, cluster.leader_name or "", serving=tried.keys(), tried=tried) is not None


def settings_errors(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports invalid cluster-wide settings, and those that a standby cluster cannot lower before its remote primary."""
    if problem := restarts.held_by_remote_primary(cluster):
        yield Finding(problem, "PostgreSQL allows no standby less than its primary has", restarts.LOWER_THERE_FIRST)
    for error in settings_document.errors(settings_document.plain_numbers(cluster.config or {})):
        yield Finding(
            error, "it is in the cluster's settings, which `pgctl show-config` prints", reading.command("edit-config")
        )


def open_apis(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the members' own warnings. Currently their only warning is about an API without access control."""
    for member in cluster.members:
        for warning in member.warnings:
            remedy = f"change that in its configuration file, and then run `{reading.command('reload', member.name)}`"
            yield Finding(f"{member.name}: {warning}", "its agent reports this", remedy, member.name)
