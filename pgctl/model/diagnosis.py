"""What an agent finds unsound on its host and in its server. It is published in the detailed status. Pure."""

from typing import NamedTuple

from pgctl.model.peer_status import PeerStatus
from pgctl.model.quotes import Quote
from pgctl.model.values import json_values


class Page(NamedTuple):
    """A page of a relation. `path` is relative to the data directory, and `block` counts through all its segments."""

    path: str = ""
    block: int = 0

    def __str__(self) -> str:
        return f"block {self.block} of {self.path}"


class ChecksumFailures(NamedTuple):
    """A row of pg_stat_database. The database is empty for the shared catalogs."""

    database: str = ""
    failures: int = 0


class Obstacle(NamedTuple):
    """A file in the data directory that would make a clone or a rewind fail."""

    path: str = ""
    reason: str = ""
    stops_clone: bool = False
    """It makes a clone or a rewind from this member fail. Otherwise it is only in the way of a rewind of this member."""


class Limit(NamedTuple):
    """How much of a parameter's limit is in use. `holder` is the slot, for a limit that each slot has."""

    parameter: str = ""
    used: int = 0
    most: int = 0
    holder: str = ""


class Volume(NamedTuple):
    """A file system that the server writes to. `place` says what for, and `path` is a directory on it."""

    place: str = ""
    path: str = ""
    free: int = 0
    total: int = 0
    free_inodes: int = 0
    inodes: int = 0


class Edit(NamedTuple):
    """A change by hand in a file that the agent writes."""

    path: str = ""
    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    key: str = ""
    """The key of the section `postgresql` from which the file is written, such as `pg_hba` or `parameters`."""
    values: tuple[str, ...] = ()
    """What that key needs to keep the change: all lines, or each `name=value`. It is empty if that would show a secret."""
    is_local: bool = False
    """The member's own configuration file sets that key."""


class Diagnosis(NamedTuple):
    """The names of the fields are published."""

    quotes: tuple[Quote, ...] = ()
    checksum_failures: tuple[ChecksumFailures, ...] = ()
    damaged_pages: tuple[Page, ...] = ()
    """Those that the server has complained of, and that still fail their checksum."""
    sound_pages: tuple[Page, ...] = ()
    """Those that are damaged on another member, and pass their checksum here."""
    obstacles: tuple[Obstacle, ...] = ()
    limits: tuple[Limit, ...] = ()
    volumes: tuple[Volume, ...] = ()
    edits: tuple[Edit, ...] = ()


def to_mapping(diagnosis: Diagnosis) -> dict[str, object]:
    """Returns the fields of a member's detailed status. Empty ones are left out."""
    return {name: [row._asdict() for row in rows] for name, rows in diagnosis._asdict().items() if rows}


_ROWS = (Quote, ChecksumFailures, Page, Page, Obstacle, Limit, Volume, Edit)
"""The type of the rows of each field."""


def of(answer: PeerStatus) -> Diagnosis:
    """Returns what a member has published."""
    own = json_values.fields(answer.body.get("pgctl"))
    return Diagnosis._make(
        tuple(json_values.record(kind, row) for row in json_values.rows(own.get(name)))
        for name, kind in zip(Diagnosis._fields, _ROWS, strict=True)
    )
