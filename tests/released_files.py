"""The files in `released/`, for the tests of the packages that read them."""

import shutil
from pathlib import Path

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ServerError

RELEASED = Path(__file__).parent / "released"
OF_UPGRADE = ("pgctl.upgrade.json", "pgctl.definitions.json")
OBJECT, LINE = '{"pgctl format 3": {}, "new": 1}', "pgctl format 3\nnew\n"
"""What a later release might write."""


def instance(directory):
    return Instance(PostgresSection(str(directory / "data")), "prod", "alpha", SystemClock(), {})


def forms(*, of_upgrade):
    """Every file, as `release/name`: those of `pgctl.upgrade`, or all others."""
    files = (path for path in RELEASED.glob("*/**/*") if path.is_file() and path.suffix != ".sql")
    return sorted(str(path.relative_to(RELEASED)) for path in files if (path.name in OF_UPGRADE) == of_upgrade)


def install(form, directory):
    """Copies the files of the form's release, and returns the name of its file."""
    release, _, name = form.partition("/")
    shutil.copytree(RELEASED / release, directory, dirs_exist_ok=True)
    return name


def assert_refused_and_kept(directory, name, text, use):
    (path := directory / name).parent.mkdir(exist_ok=True)
    path.write_text(text)
    with pytest.raises(ServerError, match="was written by a later release of pgctl: it has format [34]") as caught:
        use(directory)
    assert str(path) in caught.value.message and "Update pgctl" in caught.value.hint
    assert path.read_text().rstrip("\0") == text
