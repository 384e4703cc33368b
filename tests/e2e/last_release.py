"""A cluster whose members run the last release of pgctl until a test updates them to this source."""

import os
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.e2e.cluster import PATIENCE, Cluster

COMMIT = "ae2f61ff"


def programs() -> Path | None:
    """Returns where scripts/develop/last-release.sh has installed the programs: below the cache, which is in PATH."""
    places = (Path(directory, f"pgctl-{COMMIT}/bin") for directory in os.get_exec_path())
    return next((place for place in places if os.access(place / "pgctl", os.X_OK)), None)


class UpdatedCluster(Cluster):
    """Three members on etcd. The last release creates the cluster, so it writes every file and key first."""

    def __init__(self, directory: Path, released_programs: Path, bin_dir: Path, settings: Mapping[str, object]) -> None:
        super().__init__(str(directory), dcs="etcd3", settings=settings, bin_dir=str(bin_dir))
        self.updated: set[str] = set()
        self._programs = released_programs

    def start_agent(self, name: str) -> None:
        if name in self.updated:
            super().start_agent(name)
        else:
            command = [str(self._programs / "pgctl-agent"), self.plan.agent_file(self.plan.node(name))]
            self.agents[name] = self._spawn(command, self.plan.log_file(name))

    def update(self, name: str) -> None:
        """Restarts the member's agent as systemd does after this source was installed."""
        self.signal_agent(name, signal.SIGTERM)
        assert self.agents[name].wait(timeout=PATIENCE) == 0, self.last_words()
        self.updated.add(name)
        self.start_agent(name)

    def released_pgctl(self, *arguments: str, timeout: float = 60.0, on: str = "") -> "subprocess.CompletedProcess[str]":
        """Runs the command line of the last release, as `pgctl` runs that of this source."""
        file = self.plan.agent_file(self.plan.node(on)) if on else self.plan.ctl_file
        command = [str(self._programs / "pgctl"), "-c", file, *arguments]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=timeout, check=False, stdin=subprocess.DEVNULL
        )
