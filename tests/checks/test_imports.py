"""The import contracts between the package, the tests and the benchmarks.

Those inside the package are import-linter's, whose wildcards cannot match a part of a name such as `test_*`.
"""

from fnmatch import fnmatchcase

import pytest

from tests.checks import source
from tests.checks.source import ROOT


def objection(path: str, imported: str) -> str | None:
    """Returns why the file may not import that dotted name."""
    package, *below = imported.split(".")
    if package not in ("tests", "bench"):
        return None
    if path.startswith("pgctl/"):
        return "the package is installed without tests and benchmarks"
    if any(part.startswith("test_") for part in below):
        return "move what is shared from the test file to a module that is named for its subject"
    if package == "bench" and path.startswith("tests/") and not fnmatchcase(path, "tests/unit/test_bench_*.py"):
        return "benchmarks build on tests/, so move what both need there"
    return None


def violations(path: str, text: str) -> list[str]:
    return [
        f"{path}:{statement.lineno}: {name}: {reason}"
        for statement, _, name in source.imports(source.parse(text, path))
        if (reason := objection(path, name))
    ]


@pytest.mark.parametrize("folder", ["pgctl", "tests", "bench", "scripts"])
def test_the_contracts_are_kept(folder: str) -> None:
    files = sorted((ROOT / folder).rglob("*.py"))
    broken = [line for file in files for line in violations(str(file.relative_to(ROOT)), file.read_text("utf-8"))]
    assert files and not broken, "\n".join(broken)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("tests/e2e/test_a.py", "from tests.e2e.test_b import rows"),
        ("tests/e2e/cluster.py", "from tests.e2e import test_b as other"),
        ("bench/lab.py", "def main():\n    import tests.e2e.test_b"),
        ("tests/e2e/test_a.py", "from bench import lab"),
        ("pgctl/features.py", "from tests import writing"),
    ],
)
def test_a_forbidden_import_is_noticed(path: str, text: str) -> None:
    assert violations(path, text)
