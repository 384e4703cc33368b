"""The bytecode of a package lacks only what no running program reads."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from pgctl.setup import bytecode

MODULE = '''
from typing import NamedTuple

class Point(NamedTuple):
    x: int

def check(point: Point) -> None:
    """Help."""
    assert point.x, "the assertion"
'''
PROGRAM = """
from package import core
from package.cli import command
print(core.check.__doc__, core.check.__annotations__, command.check.__doc__)
core.check(core.Point(0))
"""


def test_fields_assertions_line_numbers_and_the_help_of_commands_stay(tmp_path):
    package = tmp_path / "package"
    for folder in ("cli", "setup"):
        (package / folder).mkdir(parents=True)
    for name in ("core.py", "cli/command.py"):
        (package / name).write_text(MODULE)
    subprocess.run([sys.executable, "-I", shutil.copy(bytecode.__file__, package / "setup")], check=True)
    subprocess.run([sys.executable, "-I", "-m", "compileall", "-q", package], check=True)
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == "- {} Help.\n"
    assert "line 9, in check" in done.stderr and done.stderr.endswith("AssertionError: the assertion\n")


def test_only_the_command_line_reads_docstrings_or_signatures():
    package = Path(bytecode.__file__).parents[1]
    readers = re.compile(r"__doc__|singledispatch|get_type_hints|^(import|from) (click|inspect)\b", re.MULTILINE)
    sources = (source for source in package.rglob("*.py") if "cli" not in source.relative_to(package).parts)
    assert [source for source in sources if readers.search(source.read_text())] == []
