"""The shell offers every parameter that the installed PostgreSQL knows and that members do not set themselves."""

import subprocess

import pytest

from pgctl.model.settings import parameter_names

# What a member sets itself, or only a recovery takes.
NOT_OFFERED = {
    "cluster_name",
    "data_directory",
    "hot_standby",
    "listen_addresses",
    "port",
    "primary_conninfo",
    "primary_slot_name",
}


@pytest.mark.pg(">= 13")
def test_the_names_of_the_server_are_known(pg_bindir):
    listed = subprocess.run([pg_bindir / "postgres", "--describe-config"], capture_output=True, text=True, check=True)
    contexts = {name: context for name, context, *_ in (line.split("\t") for line in listed.stdout.splitlines())}
    missing = set(contexts) - set(parameter_names.NAMES) - NOT_OFFERED
    assert {name for name in missing if not name.startswith("recovery_target")} == set()
    set_at_start = {name for name in parameter_names.NAMES if contexts.get(name) == "postmaster"}
    assert set_at_start - {"restore_command"} <= parameter_names.SET_AT_START
