"""A playbook that retires a cluster through the link `patronictl`."""

import json
import os
import pty
import subprocess
import sys

import pytest

from tests.unit.cli.fake_cluster import BUDGET, Terminal


@pytest.mark.parametrize("command", ["list", "topology"])
@pytest.mark.parametrize("form", ["pretty", "tsv", "json", "yaml"])
def test_a_stopped_member_leaves_the_list(prod, command, form):
    prod.put("status", {"retain_slots": ["a", "b", "c"]})
    prod.store.delete("members/b", budget=BUDGET)
    listed = prod.patronictl(command, "-f", form)
    assert listed.exit_code == 0 and "silent" not in listed.stdout and "c.example" in listed.stdout
    assert "silent" in prod.run(command, "-f", form).stdout


def test_it_can_run_twice(prod):
    first = prod.patronictl("remove", "prod", input="prod\nYes I am aware\na\n")
    assert first.exit_code == 0 and not prod.stored()
    for question in ("confirm the cluster name", "remove all information in DCS for prod", "specify the leader name"):
        assert question in first.stderr
    assert json.loads(prod.patronictl("list", "-f", "json").stdout) == []
    assert "(uninitialized)" in prod.patronictl("list").stdout
    assert prod.patronictl("remove", "prod", input="prod\nYes I am aware\n").exit_code == 0


def test_no_question_is_wrapped_on_a_terminal(prod):
    program = "import sys; from pgctl.cli.main import main; sys.argv[0] = 'patronictl'; sys.exit(main())"
    master, slave = pty.openpty()
    command = [sys.executable, "-c", program, "-c", str(prod.config), "remove", "prod"]
    with subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, env={**os.environ, "COLUMNS": "80"}) as process:
        os.close(slave)
        terminal = Terminal(master, process)
        try:
            terminal.until("Please confirm the cluster name to remove: ")
            terminal.type("prod\n")
            terminal.until('You are about to remove all information in DCS for prod, please type: "Yes I am aware": ')
        finally:
            process.kill()
            os.close(master)


def test_an_unknown_cluster_is_an_error_otherwise(prod):
    for result in (prod.patronictl("list", "shop", "--check"), prod.patronictl("pause", "shop"), prod.run("list", "shop")):
        assert result.exit_code == 1 and 'there is no cluster "shop"' in result.stderr
