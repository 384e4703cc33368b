"""Compiles an installed pgctl without its docstrings and the annotations of its functions. The packages run this file.

An agent would keep them in memory, where they take nearly 3 MiB. Python's own option for that, -OO, also removes the
assertions. The command line is left to Python, because click makes its help from docstrings. Classes keep their
annotations, which declare their fields.
"""

import ast
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

_PLACEHOLDER = "-"
"""It replaces each docstring. A dataclass with an empty one would generate another."""


class _LoaderWithoutDocumentation(SourceFileLoader):
    def source_to_code(self, data: bytes, path: str, *_: object) -> CodeType:  # type: ignore[override]
        tree = ast.parse(data, path)
        for node in ast.walk(tree):
            match node:
                case ast.Expr(value=ast.Constant(value=str()) as docstring):
                    docstring.value = _PLACEHOLDER
                case ast.arg():
                    node.annotation = None
                case ast.FunctionDef():
                    node.returns = None
        return compile(tree, Path(path).name, "exec")  # an import replaces the name by the path on that host


def compile_package(package: Path) -> None:
    """Writes the bytecode of each module outside the command line, unless that is up to date."""
    for source in package.rglob("*.py"):
        if "cli" not in source.relative_to(package).parts:
            _LoaderWithoutDocumentation(source.stem, str(source)).get_code(source.stem)


if __name__ == "__main__":
    compile_package(Path(__file__).parents[1])
