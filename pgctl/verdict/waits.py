"""Words what a member's rule waits for, and how that ends (`ha.rules.waits`). It does no I/O.

Patroni reports no wait. The advice for such a member rests on its state and on the election's blockers.
"""

import math

from pgctl.model.overview import pictures
from pgctl.model.reports.waits import RuleWait
from pgctl.primitives import quoting
from pgctl.primitives.units import show_duration
from pgctl.verdict.reading import Reading


def of_member(reading: Reading, name: str) -> RuleWait:
    """Returns what that member waits for. The result is empty if it reports no wait, or if its agent runs no cycles."""
    answer = reading.answer_by_name.get(name)
    if answer is None or pictures.is_overdue(reading.picture.cluster, answer):
        return RuleWait()
    return answer.report.wait or RuleWait()


def reason(reading: Reading, name: str) -> str:
    """Returns what that member waits for, as words that follow its name."""
    return quoting.clean(of_member(reading, name).reason)


def way_out(reading: Reading, name: str) -> str | None:
    """Returns only how an operator can end that member's wait, or None if the member does not say."""
    return quoting.clean(of_member(reading, name).way_out) or None


def advice(reading: Reading, name: str) -> str | None:
    """Returns when that member's wait ends, and how to end it. Returns None if the member says neither."""
    wait = of_member(reading, name)
    if wait.ends_in_s is None and not wait.way_out:
        return None
    limit = "" if wait.ends_in_s is None else f", for at most {show_duration(max(1, math.ceil(wait.ends_in_s)))} more"
    how_to_end = f": {wait.way_out}" if wait.way_out else ""
    return quoting.clean(f"{name} {wait.reason}{limit}{how_to_end}")


def sentences(first: str, *others: str | None) -> str:
    """Joins pieces of advice with full stops, and leaves out those that are None."""
    text = first
    for other in filter(None, others):
        text = f"{text.removesuffix('.')}. {other}"
    return text
