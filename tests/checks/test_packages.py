"""What is built of this tree holds all that an installation needs besides Python files."""

import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

from tests.checks.source import ROOT

FOLDERS = ("completion", "monitoring", "systemd")
IN_A_CHECKOUT = "pgctl.zsh"  # sources the file that is installed
FILES = (path.relative_to(ROOT) for folder in FOLDERS for path in (ROOT / folder).iterdir())
INSTALLED = [Path("docs/pgctl.1"), *(path for path in FILES if path.name != IN_A_CHECKOUT)]
BUILD = "from setuptools import build_meta as b; b.build_sdist('dist'); b.build_wheel('dist')"


def test_wheel_and_sdist_hold_every_file_that_is_installed(tmp_path: Path) -> None:
    """Built from a copy: a build leaves traces."""
    for name in ("pgctl", "docs", *FOLDERS):
        shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("setup.cfg", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    done = subprocess.run([sys.executable, "-c", BUILD], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    (wheel,), (sdist,) = (list((tmp_path / "dist").glob(each)) for each in ("*.whl", "*.tar.gz"))
    names = zipfile.ZipFile(wheel).namelist()
    read = ("pgctl/agent/api/ui/*", "pgctl/cli/commands/tools/shells/*", "pgctl/config/*.yaml")
    assert {str(path.relative_to(ROOT)) for files in read for path in ROOT.glob(files)} <= set(names)
    installed = [Path(name) for name in names if ".data/data/" in name]
    assert sorted(path.name for path in installed) == sorted(path.name for path in INSTALLED)
    with tarfile.open(sdist) as archive:
        packed = {Path(*Path(name).parts[1:]) for name in archive.getnames()}
    assert set(INSTALLED) <= packed
