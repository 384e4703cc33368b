"""No line of the source makes two assignments, and every package says what it does."""

import ast

import pytest

from tests.checks import source
from tests.checks.source import SourceFile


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


def test_a_line_makes_one_assignment():
    files = source.package_files()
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
