"""Logs one line for each cycle: at INFO when the rule or its reason changes (WARNING for an alarm), else at DEBUG."""

import logging
import re

from pgctl.ha.reporting import member_key
from pgctl.ha.types.effects import Answer
from pgctl.ha.types.view import Decision, View
from pgctl.model.wal import lsns
from pgctl.primitives.units import show_duration

log = logging.getLogger(__name__)

_ALL_IS_WELL = "lead.90"
"""This rule holds for a leader when no other does. Its sentence, "all is well", would contradict an alarm."""
_NUMBER = r"[0-9.]+"
_WORD = r"\w+(?:[-.]\w+)*"


class CycleLog:
    """Remembers the last line, in order to log a repetition at DEBUG. So is a line that differs only in quantities."""

    def __init__(self) -> None:
        self._last_summary = ""

    def write(self, view: View, decision: Decision, lease_left: float, failure: Answer | None) -> None:
        """Logs a cycle. `failure` is the answer to the effect that has cut the cycle short, if one has."""
        problem = member_key.server_problem(view)
        text = f"{decision.reason} {problem}"
        members = view.last_read.members if view.last_read else ()
        names = {str(member.name) for member in members}  # these may differ only in a number, as db2 and db3 do
        named = [word for word in re.findall(_WORD, text) if word in names]
        summary = f"{decision.rule} {re.sub(_NUMBER, '#', text)} {named} {failure is not None}"
        if summary == self._last_summary:
            level = logging.DEBUG
        elif decision.alarm or problem:
            level = logging.WARNING
        else:
            level = logging.INFO
        self._last_summary = summary
        if log.isEnabledFor(level):
            log.log(level, "%s", format_line(view, decision, lease_left, failure), extra={"cycle": True})


def format_line(view: View, decision: Decision, lease_left: float, failure: Answer | None = None) -> str:
    """Returns a cycle's line, such as `lead.90 all is well  lsn=0/5000060 lease=27s`."""
    contradicts_alarm = decision.alarm and decision.rule == _ALL_IS_WELL
    text = f"{decision.rule} {'this member stays the leader' if contradicts_alarm else decision.sentence}"
    if decision.reason:
        text += f": {decision.reason}"
    problem = member_key.server_problem(view)
    details = {
        "lsn": lsns.show(view.server.lsn) if view.server.lsn is not None else "",
        "timeline": view.server.timeline or "",
        "lease": show_duration(lease_left, compact=True) if view.lease.held else "",
        "job": view.job.job.name if view.job is not None and not view.job.ended else "",
        # "cut" says why the DCS could not be read, and "ended" why a failed effect has cut the cycle short.
        "cut": view.dcs_problem,
        "problem": "" if problem in decision.reason else problem,
        "ended": f"{failure.outcome} ({failure.reason})" if failure is not None else "",
    }
    values = " ".join(f"{name}={value}" for name, value in details.items() if value)
    return f"{text}  {values}" if values else text
