"""Suggests a fix for each reason why a standby cannot be promoted. It does no I/O.

`status` shows a finding without its evidence, so each fix also names the reason.
"""

from collections.abc import Mapping

from pgctl.model.failover.election import Blocker, Reason
from pgctl.model.overview import agent_advice
from pgctl.verdict.reading import Reading

_CATCH_UP = "let {name} catch up: it {text}. If it does not, read its server's log and {log}"
_FIXES: Mapping[Reason, str] = {
    Reason.WRONG_DATA: "{name} {text}: copy what you need from it, and then run `{reinit}`",
    Reason.NOFAILOVER: "remove the tag nofailover, or a failover_priority of 0, from the file of {name}, and run `{reload}`",
    Reason.WATCHDOG: "give the agent of {name} a watchdog that it may open. Or set watchdog.mode to automatic in its file, "
    "and run `{reload}`",
    Reason.REPLAY_HANGS: "the replay of {name} hangs: check its disk, and then run `{restart}`",
    Reason.PARTITIONED: "check the network between {name} and the servers of the DCS",
    Reason.PROMISED: "restore the leader's connection to the DCS, and {name} may take over again",
    Reason.NOT_SYNCHRONOUS: "wait until the leader makes {name} synchronous. For that it must stream, lack the tag nosync, "
    "and be in a site that synchronous_cross_site allows",
    Reason.NO_LOGIN: "let the agent of {name} log in to its server: `{doctor}` on its host tries that login",
    Reason.IS_PRIMARY: "keep clients away from {name}, which runs as a primary. Its agent makes it a standby, unless the "
    "cluster is in maintenance mode",
    Reason.NOT_IN_FAILSAFE: "wait until the leader lists {name} for failsafe mode. For that the leader must reach the DCS",
    Reason.STALE: _CATCH_UP,
    Reason.LAG: _CATCH_UP,
    Reason.TIMELINE: _CATCH_UP,
    Reason.NOT_STREAMING: _CATCH_UP,
}
"""Each fix is a template. `{text}` is that of the blocker, which follows the member's name in a sentence."""
_OTHER_FIX = "{name} {text}: look for the cause in its server's log and in {log}"


def fix(reading: Reading, name: str, blocker: Blocker) -> str:
    """Returns what makes that member eligible."""
    cluster = reading.picture.cluster
    answer = reading.answer_by_name.get(name)
    if blocker.reason is Reason.NOFAILOVER and cluster.is_drained(name):
        return f"run `{reading.command('undrain', name)}`"
    if blocker.reason is Reason.UNREACHABLE and (answer is None or not answer.answered):
        return agent_advice.for_unreachable_agent(cluster, name, reading.answers)
    is_partitioned = answer is not None and reading.cannot_read_dcs(answer)
    reason = Reason.PARTITIONED if is_partitioned else blocker.reason
    return _FIXES.get(reason, _OTHER_FIX).format(
        name=name,
        text=blocker.text,
        log=agent_advice.describe_log(cluster, name, reading.answers),
        doctor=reading.command("doctor"),
        reinit=reading.command("reinit", name),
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
