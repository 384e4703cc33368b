"""The demos of earlier releases are read. `released/` holds files as they wrote them."""

import json
from pathlib import Path

import pytest

from pgctl.cli.demo import files
from pgctl.cli.demo.plan import Node, Plan, StoreServer
from pgctl.primitives.errors import ConfigError

RELEASED = Path(__file__).with_name("released")


@pytest.mark.parametrize("release", ["format-2", "format-3"])
def test_the_files_of_a_release_are_read(release):
    directory = str(RELEASED / release)
    assert files.read_plan(directory) == Plan(
        directory,
        "/usr/lib/postgresql/15/bin",
        (Node("pg1", 15001, 15002), Node("pg2", 15003, 15004)),
        StoreServer("etcd3", "/usr/bin/etcd", (15005, 15006)),
        passwords={"superuser": "s", "replication": "r", "rewind": "w", "restapi": "a"},
    )
    assert files.read_demo_directory(f"{directory}/user.yaml") == "/home/alice/demo"


def test_a_later_version_is_refused(tmp_path):
    document = json.loads((RELEASED / "format-3/demo.json").read_text())
    (tmp_path / "demo.json").write_text(json.dumps({**document, "version": 2}))
    with pytest.raises(ConfigError, match="this version cannot read"):
        files.read_plan(str(tmp_path))
