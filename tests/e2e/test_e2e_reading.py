"""A contract of every DCS: what only reads sends no write, even with the primary's own configuration file."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import click
import pytest
import yaml

from pgctl.cli import command_table
from tests.contract import taps
from tests.contract.launchers import LAUNCHERS
from tests.e2e import cluster as clusters
from tests.e2e import fork_server, served
from tests.e2e.cluster import PATIENCE, PGCTL, Cluster

pytestmark = pytest.mark.e2e

OPTIONS = {"consul": {"register_service": True}}
STORES = [
    *(pytest.param(kind, OPTIONS.get(kind, {}), id=kind, marks=pytest.mark.store(kind)) for kind in ("sqlite", *LAUNCHERS)),
    *(
        pytest.param("kubernetes", {option: True}, id=option, marks=[pytest.mark.store("kubernetes"), pytest.mark.slow])
        for option in ("use_endpoints", "use_leases")
    ),
]
ARGUMENTS = {
    "query": "-c 'SELECT 1'",
    "version": "demo",
    "failover": "--candidate pg2",
    "reinit": "pg2",
    "drain": "pg2",
    "recover": "--to '2020-01-01 00:00'",
    "setup": "--address 127.0.0.1",
    "join": "127.0.0.1:{rest_port} no-token --address 127.0.0.1",
}
FURTHER = (
    "list --all",
    "status --all",
    "history --all",
    "history --events",
    "show-config --effective",
    "haproxy",
    "completion bash",
)
MAY_FAIL = ("doctor", "backup", "recover", "reset-votes", "setup", "join", "leave")
"""This cluster has no backups, and `setup` has not made it. Other commands must succeed, so none passes by a usage error."""


def reading_commands() -> Iterator[str]:
    """Yields each inspecting command of the table, each `list`, and each command that has `--dry-run`."""
    for name in command_table.all_commands():
        top = command_table.load_command(name)
        below = {f"{name} {word}": each for word, each in getattr(top, "commands", {}).items()}
        for words, command in (below or {name: top}).items():
            line = f"{words} {ARGUMENTS.get(words, '')}"
            if name in command_table.INSPECT or command.name == "list":
                yield line
            if any("--dry-run" in each.opts for each in command.params):
                yield f"{line} --dry-run"
            if any(isinstance(each.type, click.Choice) and "list" in each.type.choices for each in command.params):
                yield f"{words} list"
    yield from FURTHER


def completions() -> set[str]:
    shell = {**os.environ, "_PGCTL_COMPLETE": "bash_complete", "COMP_WORDS": "pgctl restart ", "COMP_CWORD": "2"}
    return set(subprocess.check_output(PGCTL, env=shell, text=True, timeout=PATIENCE).split())


@pytest.fixture
def tapped(kind: str, options: dict, tmp_path: Path) -> Iterator[tuple[Cluster, taps.Tap]]:
    """A cluster whose agents reach the DCS directly, and a tap before that DCS."""
    if reason := clusters.why_not("sqlite"):
        pytest.skip(reason)
    with ExitStack() as stack:
        cluster = Cluster(str(tmp_path / "cluster"), nodes=2, head_start=True)
        if kind == "sqlite":
            tap = taps.copy_of_file(cluster.plan.path("dcs", "store.sqlite"), tmp_path / "copy")
        else:
            store = stack.enter_context(served.outside(tmp_path / "store", kind, "e2e", options))
            store.take(cluster)
            tap = taps.before_server(kind, store.server)
        stack.enter_context(cluster.running()).wait_settled()
        yield cluster, stack.enter_context(tap)


@pytest.mark.parametrize(("kind", "options"), STORES)
def test_reading_sends_no_write(tapped, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, tap = tapped
    primary = cluster.plan.node(cluster.wait_leader())
    document = yaml.safe_load(Path(cluster.plan.agent_file(primary)).read_text())
    document[kind].update(tap.options)
    file = tmp_path / "member.yaml"
    file.touch(0o600)
    file.write_text(yaml.safe_dump(document))
    monkeypatch.setenv("PGCTL_CONFIG_FILE", str(file))

    def run(line: str, program: fork_server.Program = fork_server.COMMAND_LINE):
        done = fork_server.run(program, shlex.split(line), PATIENCE)
        assert tap.writes() == [], line
        return done

    def changeable_through_agents() -> list[object]:
        return [*map(cluster.raw_get, ("leader", "config", "failover", "upgrade")), *map(cluster.server, cluster.names)]

    before = changeable_through_agents()
    for line in reading_commands():
        done = run(line.format(rest_port=primary.rest_port))
        assert done.returncode == 0 or line.startswith(MAY_FAIL), line + done.stdout + done.stderr
    validated = run(f"--validate-config -i {file}", fork_server.AGENT)
    assert f"{kind}:" not in validated.stderr and "not checked" not in validated.stderr, validated.stderr
    # Completion gives up on a DCS that takes half a second.
    cluster.wait("Tab offers clusters and members", lambda: {"plain,demo", "plain,pg2"} <= completions())
    assert tap.writes() == []
    assert changeable_through_agents() == before

    fork_server.run(fork_server.COMMAND_LINE, ["edit-config", "--set", "retry_timeout=9", "--force"], PATIENCE)
    assert tap.writes(), "the tap does not notice a write"
