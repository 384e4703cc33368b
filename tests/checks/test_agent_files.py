"""The source names no path in or beside a data directory but PostgreSQL's own. All others come from the table of files."""

import ast
import re
from itertools import pairwise

import pytest

from pgctl.model.server import agent_files
from tests.checks import source
from tests.checks.source import SourceFile

_DIRECTORY = "(data_dir|wal_dir|real_dir|resolved_dir|new_dir|staged)"
_OF_POSTGRESQL = re.compile(
    r"(PG_VERSION|backup_label|current_logfiles|promote|(standby|recovery)\.signal|server\.(crt|key)|postmaster\.(pid|opts)"
    r"|postgresql(\.auto|\.base)?\.conf|pg_(hba|ident)\.conf|pg_wal|log|(global|base|pg_tblspc|pg_replslot|archive_status)(/.*)?)"
)


def _constants(file):
    return dict(re.findall(r'^(\w+)(?:: Final)? = "(.*)"', file.text, re.MULTILINE))


def _names(file, constants_by_module):
    """Yields each fixed name that the file joins to a data directory or to pg_wal, or appends to the path of one."""

    def text(node):
        if isinstance(node, ast.Constant):
            return node.value
        module, _, name = ast.unparse(node).rpartition(".")
        return (constants_by_module.get(module, {}) if module else _constants(file)).get(name)

    def is_directory(node):
        if isinstance(node, ast.BinOp):
            return is_directory(node.left) and text(node.right) == "pg_wal"
        return re.fullmatch(rf"(os.path.realpath\(|Path\()?[\w.]*{_DIRECTORY}(\.resolve\(\))?\)?", ast.unparse(node))

    for node in ast.walk(file.tree):
        match node:
            case ast.BinOp(left, ast.Div(), right) if is_directory(left):
                yield text(right)
            case ast.Call(function, [left, right]) if re.search(r"(Path|join|sibling_path)$", ast.unparse(function)):
                yield text(right) if is_directory(left) else None
            case ast.JoinedStr(parts):
                for left, right in pairwise(parts):
                    if isinstance(left, ast.FormattedValue) and is_directory(left.value):
                        name = re.match(r"[./]([\w.-]*\w)", text(right) or "")
                        yield name and name[1]


def _undeclared(files):
    constants_by_module = {}
    for file in files:
        constants_by_module.setdefault(source.module(file.path).rpartition(".")[2], {}).update(_constants(file))
    return [
        f"{file.path}: {name}"
        for file in files
        if re.search(_DIRECTORY, file.text)
        for name in _names(file, constants_by_module)
        if isinstance(name, str) and not _OF_POSTGRESQL.fullmatch(name)
    ]


def test_every_file_of_the_agent_comes_from_the_table():
    """Give a new one a row in model/server/agent_files.py, and use it through postgresql/kept_files.py."""
    assert not "\n".join(_undeclared(source.package_files()))


@pytest.mark.parametrize(
    "text",
    [
        'instance.data_dir / "new.mark"',
        'NAME = "new.mark"\ndata_dir / "pg_wal" / NAME',
        'NAME = "new.mark"\nPath(data_dir, module.NAME)',
        'files.sibling_path(data_dir, "new.mark")',
        'f"{os.path.realpath(member.data_dir)}.new.mark"',
    ],
)
def test_a_file_that_is_not_in_the_table_is_found(text):
    assert _undeclared([SourceFile("module.py", text)]) == ["module.py: new.mark"]


def test_no_file_is_declared_twice():
    assert len({file.path("data") for file in agent_files.ALL}) == len(agent_files.ALL)
