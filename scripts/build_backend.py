"""The build backend: setuptools, run on a copy of the sources into which the version of this build is written.

A later commit gets a later version, so that pip, apt and dnf replace an earlier build. It holds the time of the commit,
because a shallow clone or an archive cannot count commits:

    1.0.1.dev20261230232455+gca0419b0     a commit before release 1.0.1: its time in UTC, and its hash
    the same with .dirty and a digest     uncommitted changes; the digest is that of the sources
    1.0.1.dev20261230232455+copy3fa2c1    a copy in which git cannot name the commit: its newest file's time, and a digest
    1.0.1.dev0                            an editable installation

A package writes `~` instead of `.dev`. A source archive of `make dist` keeps its version. A shallow clone, an archive or a
copy of the same commit can get a slightly different version, because a commit's time is corrected by that of its parent.

As a program it prints the version. With a directory as its argument it also makes the copy there.
This file must also work on a Python that is too old for pgctl, so that pip gets far enough to say so.
"""

from __future__ import annotations

import hashlib
import importlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[1]
SOURCES = ("pgctl", "completion", "docs/pgctl.1", "monitoring", "systemd", "setup.cfg", "LICENSE", "README.md")
_DECLARATION = re.compile(r'(?m)(?<=^__version__ = ").+(?="$)')
_UNRELEASED = ".dev0"


class Origin(NamedTuple):
    """What a build is made from."""

    seconds: int
    label: str
    references: str = ""
    """As git's format %D lists them."""


def version() -> str:
    """Returns the version of a build of this tree."""
    declared = _DECLARATION.findall((ROOT / "pgctl/__init__.py").read_text(encoding="utf-8"))[0]
    commit = _checked_out_commit() or _archived_commit()
    if declared.endswith(_UNRELEASED):
        origin = commit or _plain_copy()
        return f"{declared.removesuffix(_UNRELEASED)}.dev{_digits(origin.seconds)}+{origin.label}"
    if commit is None or f"tag: v{declared}" in commit.references.split(", "):
        return declared
    return f"{declared}+{_digits(commit.seconds)}.{commit.label}"


def _digits(seconds: int) -> str:
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(seconds))


def _git(*words: str) -> str:
    command = ["git", "--no-optional-locks", *words]
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True, timeout=300).stdout.strip()


def _checked_out_commit() -> Origin | None:
    """Returns None if this is no checkout, or if git is missing or refuses it, as it does that of another user."""
    if not (ROOT / ".git").exists():
        return None
    try:
        history = _git("rev-list", "--timestamp", "--parents", "--topo-order", "--reverse", "HEAD")
        references = ", ".join(f"tag: {tag}" for tag in _git("tag", "--points-at", "HEAD").split())
        changes = _git("status", "--porcelain", "--", *SOURCES, "scripts")
    except (OSError, subprocess.CalledProcessError):
        return None
    # A commit counts as later than its parents: a rebase makes many in one second, and a clock may be wrong.
    seconds: dict[str, int] = {}
    for own, commit, *parents in map(str.split, history.splitlines()):
        seconds[commit] = max([int(own), *(seconds[parent] + 1 for parent in parents)])
    if changes:
        return Origin(seconds[commit], f"g{commit[:8]}.dirty{_digest()}")
    return Origin(seconds[commit], f"g{commit[:8]}", references)


def _archived_commit() -> Origin | None:
    """Returns the commit that `git archive` has noted, as in a forge's download."""
    note = ROOT / ".git_archival.txt"
    fields = re.match(r"(\d+) (\w{8})\w* ?(.*)", note.read_text(encoding="utf-8")) if note.exists() else None
    return Origin(int(fields[1]), f"g{fields[2]}", fields[3]) if fields else None


def _plain_copy() -> Origin:
    return Origin(int(max(file.stat().st_mtime for file in _files())), f"copy{_digest()}")


def _digest() -> str:
    """Tells apart sources that no commit names."""
    return hashlib.sha256(b"\0".join(file.read_bytes() for file in _files())).hexdigest()[:6]


def _files() -> list[Path]:
    paths = [ROOT / source for source in SOURCES]
    paths += [Path(folder, name) for path in paths for folder, _, names in os.walk(path, followlinks=True) for name in names]
    return sorted(path for path in paths if path.is_file() and path.parent.name != "__pycache__")


def copy_sources(directory: Path) -> str:
    """Makes a copy that plain setuptools builds with the version of this tree, and returns that version."""
    for file in _files():
        copy = directory / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
    project = (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    project = project.replace('"build_backend"\nbackend-path = ["scripts"]', '"setuptools.build_meta"')
    (directory / "pyproject.toml").write_text(project, encoding="utf-8")
    own = version()
    package = directory / "pgctl/__init__.py"
    package.write_text(_DECLARATION.sub(own, package.read_text(encoding="utf-8")), encoding="utf-8")
    return own


def _setuptools() -> Any:
    """It is imported late, because this file also runs as a program where there is none."""
    return importlib.import_module("setuptools.build_meta")


def _in_copy(hook: str) -> Callable[..., str]:
    """The copy also keeps build/ out of the checkout, from where deleted modules would get into later wheels."""

    def build(directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
        directory = os.path.abspath(directory)
        with tempfile.TemporaryDirectory() as copy:
            copy_sources(Path(copy))
            os.chdir(copy)
            try:
                return getattr(_setuptools(), hook)(directory, config_settings)
            finally:
                os.chdir(ROOT)

    return build


build_sdist = _in_copy("build_sdist")
build_wheel = _in_copy("build_wheel")


def build_editable(directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    """An editable installation follows the checkout, so it has the version that is declared there."""
    return _setuptools().build_editable(directory, config_settings)


if __name__ == "__main__":
    print(copy_sources(Path(sys.argv[1])) if sys.argv[1:] else version())
