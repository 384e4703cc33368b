"""The cluster of `make chaos BUSY=...`: each round begins with dirty buffers and many sessions, on slow disks."""

import math
import os
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Self

import psycopg2

from pgctl.cli.demo import plan as plans
from tests.chaos import busy, clients
from tests.chaos.busy import Load, Size
from tests.chaos.cluster import HostsCluster
from tests.chaos.slow_disk import SlowDisk
from tests.contract.proxy import Proxy
from tests.e2e.served import Outside


class BusyCluster(HostsCluster):
    """A smaller one has slower disks, so that its checkpoints take as long as those of the full size."""

    def __init__(self, directory: Path, store: Outside, proxy: Proxy, settings: Mapping[str, object], size: Size) -> None:
        self._size = size
        self._disk = SlowDisk(directory)
        self._load = ExitStack()
        self._sessions = ExitStack()
        self.prefix = self._disk.prefix
        self.disk_size += 3 * size.data_mib  # the data, a clone beside it, and WAL
        self.archive_size += size.data_mib
        super().__init__(directory, store, proxy, settings)

    def server_settings(self) -> dict[str, object]:
        settings = super().server_settings()
        settings["parameters"]["max_connections"] += self._size.sessions
        settings["parameters"]["shared_buffers"] = f"{32 + self._size.dirty_mib}MB"
        settings["parameters"]["max_wal_size"] = f"{128 + self._size.dirty_mib}MB"
        return settings

    def start(self) -> Self:
        super().start()
        self._run_on_primary(*busy.table_statements(self._size)).check_returncode()
        for host in self.hosts.values():
            busy.add_files(host.disk / "data", self._size.files)
        writes = math.ceil(busy.SLOW.writes * self._size.dirty_mib / busy.FULL.dirty_mib)
        self._disk.limit(busy.SLOW._replace(writes=writes))
        self._load.enter_context(clients.in_sessions(self, Load(self._size).change, Load.PAUSE))
        return self

    def stop(self) -> None:
        self._sessions.close()
        self._load.close()
        super().stop()

    def prepare_round(self) -> None:
        """A switchover from the last round may interrupt this. The round is then less busy."""
        super().prepare_round()
        self._sessions.close()
        self._run_on_primary(busy.BATCH)
        leader = self.wait_leader()
        with suppress(psycopg2.Error):
            # A person may have lowered the limit, and the other clients need their share of it.
            ((limit,),) = self.query(leader, "SHOW max_connections")
            for _ in range(min(self._size.sessions, int(limit) - 50)):
                self._sessions.enter_context(closing(self.connect(leader)))

    def _run_on_primary(self, *statements: str) -> subprocess.CompletedProcess[bytes]:
        """Runs them by psql, because the sessions of this process wait only a few seconds."""
        leader = self.wait_leader()
        address = f"postgresql://{plans.SUPERUSER}@{self.hosts[leader].address}:{self.plan.node(leader).port}/postgres"
        command = [f"{self.plan.bin_dir}/psql", "-Xq", "-vON_ERROR_STOP=1", *(f"-c{each}" for each in statements), address]
        environment = {**os.environ, "PGPASSWORD": self.plan.passwords["superuser"]}
        return subprocess.run(command, env=environment, timeout=600, check=False)
