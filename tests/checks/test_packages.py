"""What is built of this tree holds all that an installation needs besides Python files, and has a version of its own."""

import itertools
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
from packaging.version import Version

from tests.checks.source import ROOT

FOLDERS = ("completion", "monitoring", "systemd")
IN_A_CHECKOUT = "pgctl.zsh"  # sources the file that is installed
FILES = (path.relative_to(ROOT) for folder in FOLDERS for path in (ROOT / folder).iterdir() if path.is_file())
INSTALLED = [Path("docs/pgctl.1"), *(path for path in FILES if path.name != IN_A_CHECKOUT)]
BUILD = "import sys; from scripts import build_backend as b; out = sys.argv[1]; b.build_sdist(out); b.build_wheel(out)"


def test_wheel_and_sdist_hold_every_file_that_is_installed(tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", BUILD, tmp_path], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    (wheel,), (sdist,) = (list(tmp_path.glob(each)) for each in ("*.whl", "*.tar.gz"))
    names = zipfile.ZipFile(wheel).namelist()
    read = ("pgctl/agent/api/ui/*", "pgctl/cli/commands/tools/shells/*", "pgctl/config/*.yaml")
    read += ("pgctl/setup/systemd/pgctl-*", "pgctl/setup/systemd/policy/*")
    assert {str(path.relative_to(ROOT)) for files in read for path in ROOT.glob(files)} <= set(names)
    installed = [Path(name) for name in names if ".data/data/" in name]
    assert sorted(path.name for path in installed) == sorted(path.name for path in INSTALLED)
    with tarfile.open(sdist) as archive:
        packed = {Path(*Path(name).parts[1:]) for name in archive.getnames()}
        project = archive.extractfile(f"{sdist.name.removesuffix('.tar.gz')}/pyproject.toml").read().decode()
    assert set(INSTALLED) <= packed
    assert 'build-backend = "setuptools.build_meta"' in project
    version = wheel.name.split("-")[1]
    assert Version(version) > Version("1.0.0"), "which all early builds had"
    assert f'\n__version__ = "{version}"\n' in zipfile.ZipFile(wheel).read("pgctl/__init__.py").decode()


def versions(place: Path, script: str) -> list[str]:
    """Runs the script in a new repository, and returns what its calls of `version` print. Time passes only by `at`."""
    for name in ("scripts/build_backend.py", "pyproject.toml", ".gitattributes"):
        (place / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, place / name)
    functions = f"""
        at() {{ export GIT_COMMITTER_DATE="$1T00:00:00Z"; }}
        commit() {{ git add -A; git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m a; }}
        begin() {{ echo "__version__ = \\"$1\\"" >pgctl/__init__.py; commit; }}
        version() {{ "{sys.executable}" -S scripts/build_backend.py "$@"; }}
        echo '$Format:%ct %H %D$' >.git_archival.txt; mkdir pgctl; git init -q; at 2020-01-01
    """
    return subprocess.check_output(["sh", "-euc", functions + script], cwd=place, text=True).split()


@pytest.mark.needs("git", "dpkg")
def test_pip_and_apt_take_each_later_build_for_newer(tmp_path: Path) -> None:
    script = """
        begin 1.0.1.dev0; version
        for _ in 1 2 3; do commit; version; done
        at 2019-01-01; commit; version
        at 2021-01-01; commit; version
        begin 1.0.1; git tag v1.0.1; version
        touch pgctl/new.py; version
        commit; version
        begin 1.1.0.dev0; version
    """
    built = versions(tmp_path, script)
    assert built[6] == "1.0.1" and ".dirty" in built[7]
    for pair in itertools.pairwise(["1.0.0.dev2185+g7b2a91f2", "1.0.0", *built]):
        assert Version(pair[0]) < Version(pair[1])
        older, newer = (f"{version.replace('.dev', '~')}~debian12" for version in pair)
        subprocess.run(["dpkg", "--compare-versions", older, "lt", newer], check=True)


@pytest.mark.needs("git")
@pytest.mark.parametrize(("declared", "expected"), [("2.0.0.dev0", r"2.0.0.dev20210304000000\+g\w{8}"), ("2.0.0", "2.0.0")])
def test_a_shallow_clone_and_an_archive_have_the_version_of_their_commit(
    tmp_path: Path, declared: str, expected: str
) -> None:
    script = f"""
        commit; at 2021-03-04; begin {declared}; git tag v2.0.0; version built
        cp -R scripts built; git clone -q --depth 1 "file://$PWD" shallow; git archive --prefix=archive/ HEAD | tar -x
        for copy in built shallow archive; do (cd $copy; version); done
    """
    own, *others = versions(tmp_path, script)
    assert re.fullmatch(expected, own) and others == [own] * 3


@pytest.mark.needs("git")
def test_a_copy_without_git_goes_by_its_files(tmp_path: Path) -> None:
    script = """
        begin 2.0.0.dev0; rm -rf .git
        for day in 2021-01-01 2021-01-01 2022-01-01; do echo >>pgctl/new.py; touch -d $day pgctl/*; version; done
    """
    first, changed, later = map(Version, versions(tmp_path, script))
    assert first != changed and later > max(first, changed)


@pytest.mark.needs("dpkg", "dpkg-deb", "awk")
@pytest.mark.parametrize(
    ("target", "reason"), [("ubuntu22.04-amd64", "too old"), ("el8-amd64", "el10-arm64"), ("el9", "no target")]
)
def test_a_wrong_target_is_refused_before_anything_is_built(tmp_path: Path, target: str, reason: str) -> None:
    command = [ROOT / "scripts/package/build-packages.sh", tmp_path / "out", "el9-amd64", target]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and reason in done.stderr and not list(tmp_path.iterdir())


def test_no_command_installs_a_name_that_is_not_ours_on_pypi() -> None:
    command = re.compile(r"""(pip3? install|pipx (install|run)|tool install|uvx)( +-\S+)* +["']?pgctl(-ha)?(?![\w/])""")
    files = (ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("pgctl/**/*.py"))
    assert [file for file in files if command.search(file.read_text(encoding="utf-8"))] == []
