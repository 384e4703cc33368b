"""The files that a new contributor reads first are the example for the rest, and every package says what it does."""

import ast

import pytest

from tests.checks import source
from tests.checks.source import SourceFile

READ_FIRST = (
    "agent/api/*",
    "agent/commands/execute.py",
    "agent/driver.py",
    "agent/collectors/server_log.py",
    "agent/collectors/database_trials.py",
    "agent/leadership.py",
    "agent/loop.py",
    "agent/shared/tasks.py",
    "backup/*",
    "cli/views/explain.py",
    "ha/*",
    "model/*",
    "postgresql/messages/*",
    "postgresql/operations/trials.py",
    "postgresql/run.py",
    "postgresql/sql/connection.py",
    "postgresql/wal/*",
    "primitives/quoting.py",
    "rest/bodies.py",
    "rest/operation*.py",
    "upgrade/*",
    "verdict/alerts.py",
    "verdict/commits.py",
    "verdict/failures.py",
    "verdict/judge.py",
)


def parallel_assignments(file):
    """Returns the lines that make several assignments at once. A line that unpacks one value makes only one."""
    lines = []
    for node in source.statements(file.tree):
        if isinstance(node, ast.Assign):
            is_chained = len(node.targets) > 1
            is_parallel = all(isinstance(side, ast.Tuple | ast.List) for side in (node.targets[0], node.value))
            if is_chained or is_parallel:
                lines.append(node.lineno)
    return lines


@pytest.mark.parametrize("pattern", READ_FIRST)
def test_a_line_makes_one_assignment(pattern):
    files = [file for file in source.package_files() if file.matches([pattern])]
    assert files, "the file has moved: correct READ_FIRST"
    assert [f"pgctl/{file.path}:{line}" for file in files for line in parallel_assignments(file)] == []


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("a, b = 1, 2", [1]),
        ("a = b = 1", [1]),
        ("class C:\n    def f(self):\n        self.a, self.b = 1, 2", [3]),
        ("a, b = f()", []),
        ("a = 1, 2", []),
    ],
)
def test_parallel_assignments_are_told_from_unpacking(text, lines):
    assert parallel_assignments(SourceFile("example.py", text)) == lines


def test_every_package_has_a_docstring_that_is_more_than_a_link():
    packages = (file for file in source.package_files() if file.path.endswith("__init__.py"))
    docstrings = {file.path: ast.get_docstring(file.tree) for file in packages}
    assert [path for path, text in docstrings.items() if not text or text.startswith("See ")] == []
