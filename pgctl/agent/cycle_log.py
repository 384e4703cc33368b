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
"""The rule that holds when no other does. Its sentence would contradict an alarm."""


class CycleLog:
    """Remembers the last line. A changed number in the reason is no news, but a changed problem of the server is."""

    def __init__(self) -> None:
        self._last = ""

    def write(self, view: View, decision: Decision, lease_left: float, cut_short: Answer | None) -> None:
        problem = member_key.problem(view)
        summary = f"{decision.rule} {re.sub(r'[0-9.]+', '#', f'{decision.reason} {problem}')} {cut_short is not None}"
        level = logging.DEBUG if summary == self._last else logging.WARNING if decision.alarm or problem else logging.INFO
        self._last = summary
        if log.isEnabledFor(level):
            log.log(level, "%s", format_line(view, decision, lease_left, cut_short), extra={"cycle": True})


def format_line(view: View, decision: Decision, lease_left: float, cut_short: Answer | None = None) -> str:
    """`lead.90 all is well  lsn=0/5000060 lease=27s`."""
    alarming = decision.alarm and decision.rule == _ALL_IS_WELL
    text = f"{decision.rule} {'this member stays the leader' if alarming else decision.sentence}"
    if decision.reason:
        text += f": {decision.reason}"
    problem = member_key.problem(view)
    details = {
        "lsn": lsns.show(view.server.lsn) if view.server.lsn is not None else "",
        "timeline": view.server.timeline or "",
        "lease": show_duration(lease_left, compact=True) if view.lease.held else "",
        "job": view.job.job.name if view.job is not None and not view.job.ended else "",
        "cut": view.dcs_problem,
        "problem": "" if problem in decision.reason else problem,
        "ended": f"{cut_short.outcome} ({cut_short.reason})" if cut_short is not None else "",
    }
    values = " ".join(f"{name}={value}" for name, value in details.items() if value)
    return f"{text}  {values}" if values else text
