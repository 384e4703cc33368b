"""Checks of one source file. Each yields what is wrong with it; the tables are arguments, for tests."""

import ast
from dataclasses import dataclass

from tests.checks import source, tables


@dataclass(frozen=True)
class Violation:
    """Something wrong at a line of a file; `subject` is the name that should not be there."""

    path: str
    subject: str
    line: int
    text: str

    def __str__(self):
        return f"{source.PACKAGE}/{self.path}:{self.line}: {self.text}"


def hidden_import(file, exempt=tables.HIDDEN_IMPORTS):
    """No import gets round the layers inside a function or behind a type-checking guard."""
    if file.path in exempt:
        return
    for function in source.statements(file.tree):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for statement, _, name in source.imports(function):
                yield Violation(file.path, name, statement.lineno, f"{name} is imported inside {function.name}")
    for use in file.uses:
        if use.name == "typing.TYPE_CHECKING":
            text = "an import behind TYPE_CHECKING means that a definition belongs in a lower layer"
            yield Violation(file.path, "TYPE_CHECKING", use.line, text)


def restricted(file, table=tables.RESTRICTED):
    """Some things are used in few files. Reported once a file, at the first use."""
    for each in table:
        used = [] if file.matches(each.files) else uses(file, each)
        if used:
            first = min(used, key=lambda use: use.line)
            text = f"{first.name} is for {' and '.join(each.files) or 'no file'}: {each.reason}"
            yield Violation(file.path, each.names[0], first.line, text)


def uses(file, row):
    """What the file uses of what that row restricts."""
    return [use for use in file.uses if _below(use.name, row.names) and not _below(use.name, row.free)]


def pure(file, table=tables.PURE):
    """What the model and the decisions depend on is in their arguments."""
    for each in table:
        if not file.matches(each.files):
            continue
        for statement, _, name in source.imports(file.tree):
            # `from pgctl.model.wal import lsns` is the module pgctl.model.wal.lsns; either way the prefix decides.
            if not _below(name, each.own) and not _below(name, each.standard):
                yield Violation(file.path, name, statement.lineno, f"{name} is not for a file without side effects")
        for node in source.statements(file.tree):
            if isinstance(node, ast.Global):
                yield Violation(file.path, "global", node.lineno, "a file without side effects keeps nothing between calls")


def _below(name, tops):
    return any(name == top or name.startswith(top + ".") for top in tops)
