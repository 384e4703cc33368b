"""The documented variables reach a real process. Other tests hand an environment to the code, and so pass a filter by.

Those of a repository are in tests/unit/backup/cli/test_cli_backup_kinds.py.
"""

import json
import subprocess
import sys

import pytest

from pgctl.config import table, variables
from tests.e2e.cluster import PGCTL

PRINT_DOCUMENT = """
import json
from pgctl.config import load
print(json.dumps(load.document(None, load.take_environment())[0]))
"""
"""As the agent reads its configuration."""
VALUES = {"number": "7", "boolean": "true", "list": "a,b", "mapping": "a: b"}


def run(command, environment):
    return subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("name", "value", "said"),
    [
        ("PGCTL_CONFIG_FILE", "/none/a.yaml", "no configuration file /none/a.yaml"),
        ("PATRONICTL_CONFIG_FILE", "/none/b.yaml", "no configuration file /none/b.yaml"),
        ("PGCTL_DCS_URL", "nonsense://localhost", "nonsense"),
        ("DCS_URL", "nonsense://localhost", "nonsense"),
        ("PGCTL_CONFIGURATION", "[", "PGCTL_CONFIGURATION is not valid YAML"),
        ("PATRONI_CONFIGURATION", "[", "PATRONI_CONFIGURATION is not valid YAML"),
    ],
)
def test_the_command_line_reads_where_its_configuration_is(tmp_path, name, value, said):
    assert said in run([*PGCTL, "list"], {"HOME": str(tmp_path), name: value}).stderr


def test_the_agent_reads_the_format_of_its_log():
    done = run([sys.executable, "-m", "pgctl.agent.main", "--validate-config"], {"PGCTL_LOGFORMAT": "xml"})
    assert "PGCTL_LOGFORMAT must be" in done.stdout + done.stderr


@pytest.mark.parametrize("prefix", variables.PREFIXES)
def test_every_key_has_its_variable(prefix):
    environment = {prefix + key.variable: VALUES.get(key.shape, key.variable) for key in table.TABLE if key.variable}
    expected, unusable = variables.document(environment)
    assert not unusable and expected["postgresql"]["authentication"]["superuser"]["password"] == "SUPERUSER_PASSWORD"
    assert json.loads(run([sys.executable, "-c", PRINT_DOCUMENT], environment).stdout) == expected
