"""Options of pg_basebackup, and the commands of the operator's own methods."""

import stat
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.postgresql import pg_options, run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import clone, script
from pgctl.primitives.errors import ServerError


@pytest.mark.parametrize(
    ("own", "major", "accepted", "left_out"),
    [
        (None, 15, ["--checkpoint=fast"], []),
        ([{"checkpoint": "spread"}, "no-sync"], 15, ["--checkpoint=spread", "--no-sync"], []),
        ([{"compress": "server-zstd"}], 15, ["--compress=server-zstd", "--checkpoint=fast"], []),
        ([{"compress": "server-zstd"}], 14, ["--checkpoint=fast"], ["compress"]),
        (
            {"compress": 5, "format": "t", "max-rate": "10M"},
            15,
            ["--max-rate=10M", "--checkpoint=fast"],
            ["format", "compress"],
        ),
    ],
)
def test_basebackup_options(own: object, major: int, accepted: list[str], left_out: list[str]) -> None:
    assert clone.basebackup_arguments(own, major) == (accepted, left_out)


def test_mappings_of_tablespaces_are_read_as_pg_basebackup_does() -> None:
    others = ["--max-rate=1M", "--tablespace-mapping=/a", "--tablespace-mapping=a=/b", "--tablespace-mapping=/a=/b=/c"]
    found = clone.tablespace_mappings([r"--tablespace-mapping=/a\=b/=/c/../d", *others])
    assert found == ({Path("/a=b"): Path("/d")}, others)


def test_a_replica_methods_command(instance: Instance) -> None:
    own = {"command": "/bin/restore 'a b'", "no_leader": 1, "keep_data": True, "threads": 4}
    assert clone.custom_command(instance, "mine", own, "host=x") == [
        "/bin/restore",
        "a b",
        "--threads=4",
        "--scope=main",
        "--role=replica",
        f"--datadir={instance.section.data_dir}",
        "--connstring=host=x",
    ]
    assert clone.custom_command(instance, "mine", own, "")[-2:] == ["--connstring=", "--no_leader=1"]
    assert clone.custom_command(instance, "mine", {"no_params": "on", "x": 1}, "host=x") == ["mine", "--x=1"]
    with pytest.raises(ServerError, match="the command restore has an unclosed quote") as failed:
        clone.custom_command(instance, "mine", {"command": "restore --token='hush"}, "")
    assert "hush" not in str(failed.value)


def test_what_a_command_prints_is_for_its_owner_alone(instance: Instance, tmp_path: Path) -> None:
    told: list[str] = []
    here = replace(instance, section=replace(instance.section, pgpass=f"{tmp_path}/pgpass"))
    words = ["sh", "-c", "echo token=hush is refused; echo ' 10/100 kB (10%), 0/1 tablespace (hush)'; exit 3"]
    with pytest.raises(ServerError) as failed:
        script.run_command(replace(here, progress=told.append), "the command", words, {})
    assert told == ["running the command", "10/100 kB (10%)"]
    kept = tmp_path / "alpha.script.log"
    assert "hush" not in str(failed.value) and f'"{kept}"' in str(failed.value)
    assert "token=(hidden) is refused" in str(failed.value)
    assert "token=hush" in kept.read_text() and stat.S_IMODE(kept.stat().st_mode) == 0o600


def test_without_a_source_only_methods_that_need_none_are_tried(instance: Instance) -> None:
    with pytest.raises(ServerError, match="no server to clone from"):
        options = pg_options.merge({"create_replica_methods": ["mine", "basebackup"]}, {})
        clone.clone(replace(instance, options=options), None)


def test_the_copies_of_a_killed_agent_are_ended_with_their_children_and_no_others(instance: Instance) -> None:
    def copy(*arguments):
        program = run.start(["sh", "-c", "sleep 3600 & echo; wait", "sh", *arguments], stdout=subprocess.PIPE)
        program.stdout.readline()
        return program

    other = copy(*clone.custom_command(instance.at(f"{instance.data_dir}2"), "mine", {}, ""))
    own = copy(f"--pgdata={instance.data_dir}/.pgctl-clone-x"), copy(*clone.custom_command(instance, "mine", {}, ""))
    try:
        clone.end_abandoned(instance)
        assert [program.poll() for program in (*own, other)] == [-9, -9, None]
    finally:
        for program in (*own, other):
            run.kill(program)
            program.communicate(timeout=60)  # a child that is left keeps the pipe open
