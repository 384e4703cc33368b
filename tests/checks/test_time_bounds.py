"""No test asserts that something took less than some time: on a busy machine it does not. Such figures belong in bench/."""

import ast
import re

import pytest

from tests.checks.source import ROOT, parse, statements

ELAPSED = re.compile(r"(\btime\.(monotonic|perf_counter|time)|\b(CLOCK|SystemClock\(\))\.now)\(\) - (?!\d)")
"""The real clock less an earlier reading. A clock that a test sets is not called CLOCK."""


def upper_bounds(text):
    """The lines that assert that an elapsed time, or a variable that was given one, is less than something.

    An assertion right in a `while` loop is left alone: it is where a wait for an event gives up.
    """
    if not ELAPSED.search(text):
        return
    for function in statements(parse(text)):
        if isinstance(function, ast.FunctionDef):
            nodes = list(statements(function))
            waits = {each for node in nodes if isinstance(node, ast.While) for each in node.body}
            assigned = [node for node in nodes if isinstance(node, ast.Assign) and ELAPSED.search(ast.unparse(node.value))]
            names = {ast.unparse(target) for node in assigned for target in node.targets}
            for node in nodes:
                lesser = _lesser(node.test) if isinstance(node, ast.Assert) and node not in waits else ()
                if any(ELAPSED.search(side) or side in names for side in lesser):
                    yield node.lineno


def _lesser(test):
    """The text of the lesser side of each comparison."""
    for node in ast.walk(test):
        if isinstance(node, ast.Compare):
            for left, operator, right in zip([node.left, *node.comparators], node.ops, node.comparators, strict=False):
                if isinstance(operator, ast.Lt | ast.LtE):
                    yield ast.unparse(left)
                elif isinstance(operator, ast.Gt | ast.GtE):
                    yield ast.unparse(right)


def test_no_test_asserts_an_upper_bound_of_time():
    paths = sorted((ROOT / "tests").rglob("*.py"))
    found = [f"{path.relative_to(ROOT)}:{line}" for path in paths for line in upper_bounds(path.read_text("utf-8"))]
    assert not found, "assert the behaviour instead, such as that the call returns although its timeout is far longer"


@pytest.mark.parametrize(
    ("body", "found"),
    [
        ("assert time.monotonic() - begun < 2", True),
        ("assert done and 0.4 < CLOCK.now() - begun <= 5", True),
        ("took = time.monotonic() - begun; assert 2 > took", True),
        ("assert CLOCK.now() - begun > 0.4", False),
        ("assert deadline <= CLOCK.now() + ttl", False),
        ("while not done(): assert CLOCK.now() - begun < 60", False),
        ("assert manual.now() - begun < 2", False),
    ],
)
def test_upper_bounds_are_told_from_other_comparisons(body, found):
    assert any(upper_bounds(f"def test():\n    {body}")) is found
