"""Several real clusters of two members on one etcd, with one login for their REST APIs."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import yaml

from pgctl.cli.demo import plan as plans
from tests.e2e.cluster import STEADY
from tests.e2e.editing import edit
from tests.e2e.patroni_peer import MixedCluster
from tests.e2e.served import Outside, outside

FIRST_HOST = "127.0.0.2"
"""The first members of all clusters share this address."""


class _Named(MixedCluster):
    def __init__(self, directory: Path, scope: str, kind: str, store: Outside, settings: Mapping[str, object]) -> None:
        super().__init__(str(directory / scope), (kind, kind), settings, store)
        self.plan = replace(self.plan, scope=scope, passwords={**self.plan.passwords, "restapi": "of-the-fleet"})
        store.take(self)
        for name in self.names:
            self._write_file(name)

    def _write_file(self, name: str) -> None:
        super()._write_file(name)
        if name == self.names[0]:
            port = self.plan.node(name).port
            addresses = {"listen": f"127.0.0.1,{FIRST_HOST}:{port}", "connect_address": f"{FIRST_HOST}:{port}"}
            edit(self.plan, name, lambda document: document["postgresql"].update(addresses))


@contextmanager
def running(
    directory: Path, kinds: Mapping[str, str], settings: Mapping[str, object] = STEADY
) -> Iterator[dict[str, MixedCluster]]:
    """Runs a cluster for each name in `kinds`, with that program. `pgctl.yaml` in the directory names only DCS and login."""
    with outside(directory / "dcs", "etcd3", "fleet", {}) as store, ExitStack() as stack:
        fleet = {
            scope: stack.enter_context(_Named(directory, scope, kind, store, settings).running())
            for scope, kind in kinds.items()
        }
        document = plans.ctl_document(next(iter(fleet.values())).plan)
        (directory / "pgctl.yaml").write_text(yaml.safe_dump({key: document[key] for key in ("etcd3", "ctl")}))
        yield fleet


def change(cluster: MixedCluster, *assignments: str) -> None:
    """Sets parameters, and waits until a restart is pending on every member."""
    cluster.wait("no restart is pending", lambda: not any(cluster.member(name).pending_restart for name in cluster.names))
    result = cluster.pgctl("edit-config", "--force", *(f"--pg={each}" for each in assignments))
    assert result.returncode == 0, result.stderr
    cluster.wait("restarts are pending", lambda: all(cluster.member(name).pending_restart for name in cluster.names))
