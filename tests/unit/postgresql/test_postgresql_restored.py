"""The server that recovers apart from its clients."""

from pathlib import Path

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import restored


def test_a_server_that_recovers_listens_nowhere_unless_a_script_comes_over_tcp(instance: Instance, tmp_path: Path) -> None:
    """Else clients of this host are let in for the moment between the end of the recovery and that of the server."""
    found = [restored.server_arguments(instance, tmp_path, tcp=tcp) for tcp in (False, True)]
    assert ["--listen_addresses=" in words for words in found] == [True, False]
