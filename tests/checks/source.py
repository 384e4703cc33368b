"""The source of the package as values: each file's text, syntax tree, and the dotted names that it uses."""

import ast
import gc
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGE = "pgctl"


@dataclass(frozen=True)
class Use:
    """A dotted name, such as `os.environ`, and the line that uses it."""

    name: str
    line: int


@dataclass(frozen=True)
class SourceFile:
    """`path` is relative to the package, such as `dcs/store.py`."""

    path: str
    text: str

    @cached_property
    def tree(self):
        return parse(self.text, self.path)

    @cached_property
    def uses(self):
        """Every name imported, and every attribute of an imported name."""
        return tuple(_uses(self.tree))

    def matches(self, patterns):
        """Whether one of the patterns, such as `agent/*`, names this file; `*` also stands for folders."""
        return any(fnmatchcase(self.path, pattern) for pattern in patterns)


def parse(text, path="<text>"):
    """Without garbage collection, whose finalizers let other threads run. One that prints a traceback parses too, and
    Python 3.11 then raises SystemError here ("AST constructor recursion depth mismatch").
    """
    gc.disable()
    try:
        return ast.parse(text, path)
    finally:
        gc.enable()


@cache
def package_files():
    """All files of the package, by path."""
    top = ROOT / PACKAGE
    return [SourceFile(str(path.relative_to(top)), path.read_text("utf-8")) for path in sorted(top.rglob("*.py"))]


def module(path):
    """The dotted name of a file of the package."""
    return ".".join((PACKAGE, *Path(path).with_suffix("").parts)).removesuffix(".__init__")


def statements(tree):
    """As `ast.walk`, without the expressions, which are most of the nodes."""
    yield tree
    for block in ("body", "orelse", "finalbody", "handlers", "cases"):
        for node in getattr(tree, block, ()):
            yield from statements(node)


def imports(tree):
    """(statement, name it binds, dotted name of what that is) for each name that any import below `tree` brings."""
    for node in statements(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                bound = alias.asname or alias.name.partition(".")[0]
                yield node, bound, alias.name if alias.asname else bound
                if "." in alias.name and not alias.asname:
                    yield node, bound, alias.name
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                yield node, alias.asname or alias.name, f"{node.module}.{alias.name}"


def _uses(tree):
    known = {}
    for statement, bound, name in imports(tree):
        known.setdefault(bound, name)
        yield Use(name, statement.lineno)
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute):
            parts = [node.attr]
            base = node.value
            while isinstance(base, ast.Attribute):
                parts.append(base.attr)
                base = base.value
            if isinstance(base, ast.Name) and base.id in known:
                yield Use(".".join((known[base.id], *reversed(parts))), node.lineno)
        elif isinstance(node, ast.Name) and node.id in _BUILTINS and node.id not in known:
            yield Use(f"builtins.{node.id}", node.lineno)


_BUILTINS = {"SystemExit", "exit", "quit", "print", "input", "eval", "exec", "__import__"}
