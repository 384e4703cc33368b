"""The findings on a cluster whose members report failures."""

from pgctl.verdict import judge
from tests.unit.verdict.readings import NOW, healthy, read

THEN = NOW.timestamp()
REFUSED = {"subject": "server", "message": "FATAL: no sender", "hint": "Raise it.", "first": THEN, "last": THEN, "times": 31}


def findings(cluster=None, **own):
    return judge.judge(read(cluster or healthy(), own=own)).needs_person


def ids(listed):
    return [f"{each.check} {each.member}".strip() for each in listed]
