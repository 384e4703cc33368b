"""Suggests a fix for each reason why a standby cannot be promoted. It does no I/O.

`status` shows a finding without its evidence, so each fix also names the reason.
"""

from collections.abc import Mapping

from pgctl.model.failover import ways_out
from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.overview import agent_advice
from pgctl.primitives.units import show_duration
from pgctl.verdict import waits
from pgctl.verdict.reading import Reading

_CATCH_UP = "let {name} catch up: it {text}. If it does not, read its server's log and {log}"
_SEARCH_LOGS = "{name} {text}: look for the cause in its server's log and in {log}"
_FIXES: Mapping[Reason, str] = {
    Reason.UNREACHABLE: _SEARCH_LOGS,
    Reason.WITHDRAWN: _SEARCH_LOGS,
    Reason.WRONG_DATA: "{name} {text}: copy what you need from it, and then {reinitialize}",
    Reason.NOFAILOVER: "{allow_promotion}",
    Reason.WATCHDOG: "give the agent of {name} a watchdog that it may open. Or set watchdog.mode to automatic in its file, "
    "and run `{reload}`",
    Reason.REPLAY_HANGS: "the replay of {name} hangs: check its disk, and then run `{restart}`",
    Reason.PARTITIONED: "check the network between {name} and the servers of the DCS: `{doctor}` there says what fails",
    Reason.PROMISED: "restore the leader's connection to the DCS, and {name} may take over again within {ttl}",
    Reason.NOT_SYNCHRONOUS: "wait until the leader makes {name} synchronous, which it tries every {loop_wait}. For that it "
    "must stream, lack the tag nosync, and be in a site that synchronous_cross_site allows",
    Reason.NO_LOGIN: "let the agent of {name} log in to its server: `{doctor}` on its host tries that login",
    Reason.IS_PRIMARY: "keep clients away from {name}, which runs as a primary. Its agent stops it within {loop_wait} and "
    "makes it a standby, unless the cluster is in maintenance mode",
    Reason.NOT_IN_FAILSAFE: "wait until the leader lists {name} for failsafe mode. It does so within {loop_wait} if it "
    "reaches the DCS",
    Reason.STALE: _CATCH_UP,
    Reason.LAG: _CATCH_UP,
    Reason.TIMELINE: _CATCH_UP,
    Reason.NOT_STREAMING: _CATCH_UP,
    Reason.SLOT_NOT_READY: "list the slots in `slots`, and let their consumers catch up. If they may be lost, run "
    "`{switchover} --allow-slot-loss`",
    Reason.SLOT_NOT_COPIED: "list the slots in `slots`. If they may be lost, run `{switchover} --allow-slot-loss`",
    Reason.HAZARD: "fix what `{doctor}` reports of {name}. If clients can bear it, run `{switchover} --allow-hazard`",
    Reason.NO_STANDBY: "{name} {text}: add a standby, or change synchronous_cross_site with `{edit_config}`",
}
"""Each reason has a template. `{text}` is that of the blocker, which follows the member's name in a sentence."""
_FIXES_WITHOUT_LEADER = {
    **_FIXES,
    Reason.TIMELINE: "if {name} is to take over although it {text}, run `{edit_config} -s check_timeline=false`, and then "
    "`{failover}`. That loses all commits of the later timelines",
    Reason.NOT_IN_FAILSAFE: "if {name} is to take over although the last leader has not listed it for failsafe mode, "
    "{leave_failsafe_mode}. Unless {name} is promoted then, run `{failover}`. Turn failsafe mode on again afterwards",
}
"""No standby catches up without a leader. A manual failover overrides the other reasons that rest on missing WAL."""


def fix(reading: Reading, name: str, blocker: Blocker) -> str:
    """Returns what makes that member eligible."""
    cluster = reading.picture.cluster
    answer = reading.answer_by_name.get(name)
    if blocker.reason is Reason.UNREACHABLE and (answer is None or not answer.answered):
        return agent_advice.for_unreachable_agent(cluster, name, reading.answers)
    if blocker.reason is Reason.WRONG_DATA and cluster.upgrade.is_upgrade_subscriber(name):
        return f"{name} follows with another major version: {reading.how_to_end_upgrade()}, which makes it eligible again"
    if blocker.reason is Reason.WITHDRAWN and (way_out := waits.way_out(reading, name)):  # only its agent knows why
        return way_out
    is_partitioned = answer is not None and reading.cannot_read_dcs(answer)
    reason = Reason.PARTITIONED if is_partitioned else blocker.reason
    fixes = _FIXES_WITHOUT_LEADER if cluster.leader is None else _FIXES
    return fixes[reason].format(
        name=name,
        text=blocker.text,
        log=agent_advice.describe_log(cluster, name, reading.answers),
        ttl=show_duration(cluster.settings.ttl),
        loop_wait=show_duration(cluster.settings.loop_wait),
        allow_promotion=ways_out.allow_promotion(cluster, name),
        leave_failsafe_mode=ways_out.leave_failsafe_mode(cluster),
        reinitialize=ways_out.reinitialize(cluster.scope, name),
        doctor=reading.command("doctor"),
        edit_config=reading.command("edit-config"),
        failover=reading.command("failover", "--candidate", name),
        switchover=reading.command("switchover", "--candidate", name),
        reload=reading.command("reload", name),
        restart=reading.command("restart", name),
    )


def fix_for_any(reading: Reading) -> str:
    """Returns what makes one standby eligible. One that the operator keeps out of elections comes last."""
    blocked = [(name, blocker) for name, blocker in sorted(reading.outcome.blockers.items()) if blocker is not None]
    if not blocked:
        return agent_advice.how_to_start(reading.picture.cluster, "", reading.answers)
    name, blocker = min(blocked, key=lambda pair: pair[1].reason is Reason.NOFAILOVER)
    return fix(reading, name, blocker)
