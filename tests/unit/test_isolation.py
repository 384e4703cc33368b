"""Tests and benchmarks see none of the user's variables and files, with which they could change a real cluster."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from pgctl.config import load, privileges, table, variables
from tests import isolation

ROOT = Path(__file__).parents[2]
_NAMES = [*(key.variable for key in table.TABLE if key.variable), *table.OLDER_VARIABLES]
OF_PGCTL = {
    *(prefix + name for prefix in variables.PREFIXES for name in _NAMES),
    *variables.WHOLE_DOCUMENT,
    *load.CTL_VARIABLES,
    *load.DCS_VARIABLES,
    *load._KUBERNETES_VARIABLES,
    *load._PREFERENCE_VARIABLES,
    *privileges.LIBPQ_FILES,
}
OF_OTHERS = {"PGHOST", "PGBACKREST_REPO1_PATH", "ETCDCTL_ENDPOINTS", "CONSUL_HTTP_ADDR", "AWS_PROFILE", "HTTPS_PROXY"}


def printed(code: str, **users_variables: str) -> object:
    """Runs the code as a user would, not as a child of the tests, and returns the JSON that it prints."""
    environment = {name: value for name, value in os.environ.items() if name != isolation.HOME_VARIABLE}
    command = [sys.executable, "-c", f"import json, os\n{code}"]
    done = subprocess.run(command, cwd=ROOT, env=environment | users_variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.parametrize("start", ["import bench", "import pytest; pytest.main(['--markers', '-p', 'no:cacheprovider'])"])
def test_no_variable_of_the_user_is_left(start):
    users = dict.fromkeys(OF_PGCTL | OF_OTHERS, "/of/the/user") | {"XDG_CACHE_HOME": "/cache", "PGCTL_SIM_SEEDS": "3"}
    left = printed(f"{start}\nprint(json.dumps(dict(os.environ)))", **users)
    assert [name for name, value in left.items() if value == "/of/the/user"] == []
    assert (left["XDG_CACHE_HOME"], left["PGCTL_SIM_SEEDS"]) == ("/cache", "3")
    assert not Path(left["HOME"]).exists()


def test_no_default_file_of_the_user_or_the_host_is_read(tmp_path):
    for path in (tmp_path / ".config/pgctl/pgctl.yaml", tmp_path / "of_host.yaml"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("scope: real\n")
    code = (
        "from pgctl.config import load\n"
        f"load.CTL_DEFAULTS += ('{tmp_path}/of_host.yaml',)\n"
        "import bench\n"
        "print(json.dumps(load.ctl_document(None)[0]))"
    )
    assert printed(code, HOME=str(tmp_path)) == {}


def test_the_variables_that_tests_read_are_kept_and_mean_nothing_to_pgctl():
    sources = [path.read_text() for folder in ("tests", "bench") for path in (ROOT / folder).rglob("*.py")]
    read = {name for text in sources for name in re.findall(r'os\.environ(?:\.get\(|\[)"(PGCTL_\w+)"', text)}
    assert read - OF_PGCTL <= isolation.OWN_VARIABLES
    assert not isolation.OWN_VARIABLES & OF_PGCTL
