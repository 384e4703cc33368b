"""What a simulated server gets only by a restart: two of its parameters, and its binaries.

A server does not start with `UNUSABLE`, and no dry run shows that. pgctl then starts it with its former values. A standby
starts with no lower `LIMIT` than it has replayed of its primary's.
Source: PostgreSQL 15, 27.4.3 (Administrator's Overview); `pgctl/postgresql/config/last_run.py`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from pgctl.model.members.member import FailedStart, PendingParameter

SIZE = "shared_buffers"
LIMIT = "max_connections"
DEFAULTS = {SIZE: "128MB", LIMIT: "100"}
UNUSABLE = "15TB"
NO_MEMORY = "could not map anonymous shared memory"


@dataclass
class Changes:
    written: Mapping[str, str] = field(default_factory=DEFAULTS.copy)
    """The values in the configuration files."""
    loaded: Mapping[str, str] = field(default_factory=DEFAULTS.copy)
    """The values that the server found there at its last start or reload."""
    in_effect: Mapping[str, str] = field(default_factory=DEFAULTS.copy)
    has_failed: bool = False
    """The server has fallen back from `UNUSABLE` to its former values."""
    is_overridden: bool = False
    """The host's own file sets the default of `SIZE`, which goes before the cluster's settings."""
    limit_of_primary: int = int(DEFAULTS[LIMIT])
    installed: int = 0
    """The minor version of the binaries on the host."""
    running: int = 0

    def write(self, parameters: Mapping[str, object]) -> None:
        self.written = {name: str(parameters.get(name) or default) for name, default in DEFAULTS.items()}
        if self.is_overridden:
            self.written = {**self.written, SIZE: DEFAULTS[SIZE]}
        self.has_failed = self.has_failed and self.is_unusable

    def override(self) -> None:
        """Sets a usable value in the host's own file."""
        self.is_overridden = True
        self.write(self.written)

    @property
    def is_unusable(self) -> bool:
        return self.written[SIZE] == UNUSABLE

    @property
    def are_binaries_replaced(self) -> bool:
        return self.installed != self.running

    def at_next_start(self, *, standby: bool) -> frozenset[str]:
        """Returns the names of the changes that a start would try."""
        values = self._values(standby=standby)
        parameters = {f"{name}={value}" for name, value in values.items() if value != self.in_effect[name]}
        return frozenset(parameters | ({binaries(self.installed)} if self.are_binaries_replaced else set()))

    def start(self, *, standby: bool) -> None:
        """Puts the written values into effect, or keeps the former ones if they are unusable."""
        self.has_failed = self.is_unusable
        self.running = self.installed
        if not self.has_failed:
            self.in_effect = self._values(standby=standby)
        if not standby:
            self.limit_of_primary = int(self.in_effect[LIMIT])

    def _values(self, *, standby: bool) -> Mapping[str, str]:
        return {**self.written, LIMIT: str(self.limit_of_primary)} if self._is_held(standby=standby) else self.written

    def _is_held(self, *, standby: bool) -> bool:
        return standby and int(self.written[LIMIT]) < self.limit_of_primary

    def pending(self, *, standby: bool) -> tuple[PendingParameter, ...]:
        if self.loaded == self.in_effect:
            return ()
        return tuple(
            PendingParameter(name, self.in_effect[name], value, waits=name == LIMIT and self._is_held(standby=standby))
            for name, value in sorted(self.loaded.items())
            if value != self.in_effect[name]
        )

    def failure(self) -> FailedStart | None:
        if not self.has_failed:
            return None
        return FailedStart((PendingParameter(SIZE, self.in_effect[SIZE], UNUSABLE),), NO_MEMORY)


def binaries(minor: int) -> str:
    """Returns the name of that change."""
    return f"minor version {minor}"
