"""Passwords are changed while a client writes: docs/how-to/secrets.md, with every session broken after each one."""

import json
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from tests.e2e.cluster import Cluster
from tests.e2e.editing import edit, section
from tests.e2e.passwords import ROLES, accounts, break_sessions
from tests.e2e.writer import Writer, note

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

NEW = {name: f"the new {name}'s: \\" for name in (*ROLES, "restapi")}


def take_new(document: dict[str, object]) -> None:
    for name, account in accounts(document).items():
        account.update(password=NEW[name], previous_password=account["password"])


def forget_old(document: dict[str, object]) -> None:
    for account in accounts(document).values():
        del account["previous_password"]


def logins(cluster: Cluster, name: str) -> list[str]:
    """What the doctor on a member's host finds about them."""
    found = json.loads(cluster.pgctl("doctor", "--json", on=name).stdout)
    return [re.sub(".*(?=accepts|does not)", "", row["problem"]) for row in found if row["check"] == "login"]


def test_nobody_is_shut_out_while_passwords_are_changed(build: Callable[..., Cluster]) -> None:
    pair = build(nodes=2)
    for name in pair.names:
        edit(pair.plan, name, lambda file: section(file, "postgresql", "parameters").update(wal_retrieve_retry_interval=200))
    pair.start()
    servers = {name: pair.server(name) for name in pair.names}
    with Writer(pair) as writer:
        for name in pair.names:
            edit(pair.plan, name, take_new)
            reloaded = pair.pgctl("reload", name, "--force")
            assert reloaded.stdout == f"{name} has reloaded its configuration.\n", reloaded.stderr
        break_sessions(pair)
        leader = pair.wait_leader()
        for name in pair.names:
            assert logins(pair, name) == [f"accepts only the previous password of {role}" for role in ROLES.values()]

        for name, role in ROLES.items():
            pair.query(leader, f"ALTER ROLE {role} PASSWORD $${NEW[name]}$$")
            pair.plan = replace(pair.plan, passwords={**pair.plan.passwords, name: NEW[name]})
        pair.wait_replayed(leader)
        break_sessions(pair)

        assert [logins(pair, name) for name in pair.names] == [[], []]
        for name in pair.names:
            edit(pair.plan, name, forget_old)
        assert pair.pgctl("reload", "--force").returncode == 0
        break_sessions(pair)
        refused = pair.pgctl("reload", "--force")
        assert refused.returncode == 1 and "not authenticated" in refused.stdout + refused.stderr
        ctl = Path(pair.plan.ctl_file)
        document = yaml.safe_load(ctl.read_text())
        document["ctl"]["authentication"]["password"] = NEW["restapi"]
        ctl.write_text(yaml.safe_dump(document))
        moved = pair.pgctl("switchover", "--dry-run")
        assert moved.returncode == 0, moved.stderr
        writer.wait_more(20)
    note("passwords", writer)
    assert {one.member for one in writer.acknowledged} == {leader}
    assert writer.failed == 0
    assert {name: pair.server(name) for name in pair.names} == servers
    assert "does not tell its state" not in pair.log("pg1") + pair.log("pg2")

    pair.diverge(leader)  # so that the failover is followed by a rewind
    pair.heal()


def test_passwords_are_changed_through_their_files(build: Callable[..., Cluster]) -> None:
    pair = build(nodes=2)
    files = {name: Path(pair.plan.ctl_file).with_name(f"{name}.secret") for name in NEW}
    old = {name: pair.plan.passwords[name] for name in NEW}

    def use_files(document: dict[str, object]) -> None:
        section(document, "postgresql", "parameters").update(wal_retrieve_retry_interval=200)
        for name, account in accounts(document).items():
            files[name].write_text(f"{account.pop('password')}\n")
            account["password_file"] = str(files[name])

    def keep_old(document: dict[str, object]) -> None:
        for name, account in accounts(document).items():
            files[name].with_suffix(".old").write_text(old[name])
            account["previous_password_file"] = str(files[name].with_suffix(".old"))

    for name in pair.names:
        edit(pair.plan, name, use_files)
    pair.start()
    with Writer(pair) as writer:
        files["replication"].write_text("")
        refused = pair.pgctl("reload", "--force")
        problem = f"postgresql.authentication.replication.password_file: cannot use {files['replication']}: it is empty"
        assert refused.returncode == 1 and problem in " ".join((refused.stdout + refused.stderr).split())
        break_sessions(pair)  # with the former passwords

        for name in pair.names:
            edit(pair.plan, name, keep_old)
        for name, file in files.items():
            file.write_text(f"{NEW[name]}\n")
        assert pair.pgctl("reload", "--force").returncode == 0
        assert logins(pair, "pg1") == [f"accepts only the previous password of {role}" for role in ROLES.values()]
        leader = pair.wait_leader()
        for name, role in ROLES.items():
            pair.query(leader, f"ALTER ROLE {role} PASSWORD $${NEW[name]}$$")
            pair.plan = replace(pair.plan, passwords={**pair.plan.passwords, name: NEW[name]})
        pair.wait_replayed(leader)
        for name in pair.names:
            edit(pair.plan, name, lambda file: [each.pop("previous_password_file") for each in accounts(file).values()])
        assert pair.pgctl("reload", "--force", on="pg1").returncode == 0
        break_sessions(pair)
        assert pair.pgctl("query", "-c", "SELECT 1", on="pg1").returncode == 0
        writer.wait_more(20)
    assert writer.failed == 0
    shown = pair.log("pg1") + pair.log("pg2") + pair.pgctl("doctor", "--json", on="pg1").stdout
    assert not [name for name in NEW if old[name] in shown or NEW[name] in shown]
