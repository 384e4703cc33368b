"""The commands of the operator's own bootstrap methods."""

import pytest

from pgctl.config.sections import BootstrapSection
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import bootstrap


def test_a_bootstrap_methods_command(instance: Instance) -> None:
    own = {"command": "restore", "keep_existing_recovery_conf": True, "recovery_conf": {}, "target": "latest"}
    section = BootstrapSection(method="mine", methods={"mine": own, "empty": {}})
    assert bootstrap.custom_method(section) == own
    words = ["restore", "--scope=main", f"--datadir={instance.section.data_dir}", "--target=latest"]
    assert bootstrap.custom_command(instance, own) == words


@pytest.mark.parametrize("method", ["initdb", "unknown", "empty"])
def test_a_method_without_a_command_is_initdb(method: str) -> None:
    assert (
        bootstrap.custom_method(BootstrapSection(method=method, methods={"empty": {}, "initdb": {"command": "x"}})) is None
    )
