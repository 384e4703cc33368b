"""The state of the cluster's backups, as it is stored in the DCS. Everybody reads it; `pgctl.backup` writes it.

A *run* is one backup or one restore test. A *hole* is a range of WAL that is missing in a repository's archive.

Times are seconds since 1970, and 0 means never. Nothing in the state is secret.
"""

from collections.abc import Callable, Mapping
from enum import StrEnum
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.values import json_codec, json_values

FULL = "full"
INCREMENTAL = "incremental"
RESTORE_TEST = "restore test"
"""The kinds of a run."""

PROBLEM_KINDS = ("repository", "archiving", "hole", "backup", "restore_test", "overdue")
"""The kinds of a `Problem`, in the order in which `RepositoryState.problems` lists their texts."""

READ_ONLY_MARK = "read-only/all.stop"
"""The file in `<data_dir>.pgbackrest` that keeps a member from writing to the repository. pgBackRest obeys it."""

_MIN_PGBACKREST_VERSION = {16: "2.46", 17: "2.53.1", 18: "2.55", 19: "2.59.1"}
"""PostgreSQL's major version → the first pgBackRest that knows it. Source: pgBackRest's release notes."""


class Ordinal(StrEnum):
    """One of the cluster's repositories. The server archives to the first; the agent forwards WAL to the second."""

    FIRST = "first"
    SECOND = "second"

    def about(self, text: str) -> str:
        """Returns the text with a prefix if it is about the second repository, so that a reader can tell the two apart."""
        return text if self is Ordinal.FIRST else f"second repository: {text}"


class Run(NamedTuple):
    """A backup or a restore test. `label` and `size` are those of the backup that it made or restored."""

    kind: str
    member: str = ""
    started: float = 0
    ended: float = 0
    label: str = ""
    size: int = 0
    progress: str = ""
    error: str = ""
    failures: int = 0
    """How many runs have failed in a row, including this one."""
    number: int = 0
    """Runs are counted, so that a command recognizes the one that it requested."""
    progressed: float = 0
    """When `progress` last changed."""

    @property
    def duration(self) -> float:
        return self.ended - self.started


class Problem(NamedTuple):
    """`kind` is one of PROBLEM_KINDS."""

    kind: str
    text: str
    ordinal: Ordinal = Ordinal.FIRST


class RepositoryState(NamedTuple):
    """What is known of one repository. `repository` is its location, and empty unless `pgctl backup enable` has been run."""

    repository: str = ""
    checked_at: float = 0
    """When the leader last read the repository. The fields down to `gaps` are as of then."""
    identifier: str = ""
    """The system identifier of the cluster whose backups and WAL the repository accepts."""
    restorable_from: float = 0
    restorable_to: float = 0
    """The latest period for which there are a backup and continuous WAL."""
    last_backup: Run | None = None
    last_full: float = 0
    """When the last full backup began."""
    hole: str = ""
    """Describes the WAL that is missing between the last backup and the newest WAL; empty if none is."""
    gaps: tuple[str, ...] = ()
    """The holes before the last backup. They do not affect a restore from that backup."""
    repository_error: str = ""
    archiving_error: str = ""
    member_errors: Mapping[str, str] = MappingProxyType({})
    """Why a standby could not use the repository if it became the leader, by its name. Stored as a list of `NAME: why`."""
    running: Run | None = None
    """The backup under way. One that a failover has cut short stays here until the next leader repeats it."""
    last_attempt: Run | None = None
    """The last backup that ended, or failed."""
    testing: Run | None = None
    """The restore test under way."""
    last_test: Run | None = None
    """The last restore test. Its duration is only a part of the time that a recovery would take."""
    requested: str = ""
    """The kind of backup that is to be taken now."""
    test_requested: bool = False
    declined: tuple[str, ...] = ()
    """The members that lack disk space for the restore test that is due."""
    runs: int = 0
    """The counter from which each run gets its `number`."""
    configuration: str = ""
    """A salted hash of the repository's options and secrets. A member accepts no others."""
    proposed: str = ""
    """The hash of the options and secrets that `pgctl backup enable` is checking."""
    key_expires_at: float = 0
    """When the credentials expire, if they say so."""
    settings_error: str = ""
    """Why the repository lacks the cluster's last settings, CA or passwords."""
    overdue: str = ""
    """Which run is long overdue, or has stopped making progress."""
    highest_timeline: int = 0
    """The highest timeline in the repository, of whichever cluster. The next promotion takes a higher number."""
    owner: str = ""
    """The id under which this cluster records its timelines in the repository. Only the owner may write to it."""
    former_owner: str = ""
    """The id of the cluster that was the owner before this one."""
    take_over: bool = False
    """An operator has decided that this cluster becomes the owner."""
    displaced_by: str = ""
    """Which other cluster is the owner. This one then writes nothing to the repository."""
    partner_term: int = 0
    """If the repository shows that the partner cluster at a second site was promoted: the term number of that promotion."""
    restore_set: str = ""
    """The backup that `pgbackrest restore` must be given, if its default would be one from another timeline history."""
    restore_timeline: int = 0
    """The target timeline that it must be given, for the same reason."""
    unsafe_until: str = ""
    """The label of the newest backup that may not restore, because too early a pgBackRest has written block increments."""

    @property
    def member_error_lines(self) -> tuple[str, ...]:
        return tuple(sorted(f"{name}: {why}" for name, why in self.member_errors.items()))

    @property
    def restorable(self) -> tuple[float, float]:
        """The beginning and end of the restorable period, or zeros if the repository could not be read last time."""
        return (0, 0) if self.repository_error else (self.restorable_from, self.restorable_to)

    @property
    def is_last_backup_unsafe(self) -> bool:
        return bool(self.unsafe_until) and self.last_backup is not None and self.last_backup.label == self.unsafe_until

    @property
    def failed_test(self) -> Run | None:
        """The last restore test, if it has failed."""
        return self.last_test if self.last_test is not None and self.last_test.error else None

    @property
    def restore_options(self) -> str:
        """What `pgbackrest restore` needs to get this cluster's data; empty if its defaults do."""
        options = {"set": self.restore_set, "target-timeline": self.restore_timeline}
        return " ".join(f"--{name}={value}" for name, value in options.items() if value)

    @property
    def problems(self) -> tuple[Problem, ...]:
        """What endangers a restore now. The age of the last backup is reported by the leader's key."""
        texts = (
            self.repository_error or self.settings_error,
            self.archiving_error,
            self.hole,
            _describe_failure("backup", self.last_attempt),
            _describe_failure("restore test", self.last_test),
            self.overdue,
        )
        return tuple(Problem(kind, text) for kind, text in zip(PROBLEM_KINDS, texts, strict=True) if text)


def _describe_failure(what: str, run: Run | None) -> str:
    return f"the last {what} failed on {run.member}: {run.error}" if run is not None and run.error else ""


class BackupState(NamedTuple):
    """The key `backup`. The fields of the first repository stand at its top, and those of the other one in `second`."""

    first: RepositoryState = RepositoryState()
    second: RepositoryState = RepositoryState()

    def of(self, ordinal: Ordinal) -> RepositoryState:
        return self.first if ordinal is Ordinal.FIRST else self.second

    def changed(self, ordinal: Ordinal, change: Callable[[RepositoryState], RepositoryState]) -> "BackupState":
        """Returns the state with `change` applied to that repository."""
        return self._replace(**{ordinal.value: change(self.of(ordinal))})

    @property
    def problems(self) -> tuple[Problem, ...]:
        """The problems of both repositories."""
        return tuple(
            Problem(problem.kind, ordinal.about(problem.text), ordinal)
            for ordinal in Ordinal
            for problem in self.of(ordinal).problems
        )


_RUN_FIELDS = ("last_backup", "running", "last_attempt", "testing", "last_test")


def read(text: str) -> BackupState:
    """Reads the document. Never raises."""
    document = json_values.load(text)
    second_document = json_values.fields(document).get("second")
    return BackupState(first=read_repository(document), second=read_repository(second_document))


def read_repository(value: object) -> RepositoryState:
    """Reads the fields of one repository. Never raises."""
    document = json_values.fields(value)
    runs = {name: _read_run(document.get(name)) for name in _RUN_FIELDS}
    lines = (line.partition(": ") for line in json_values.texts(document.get("member_errors")))
    member_errors = {name: error for name, _separator, error in lines}
    return json_codec.read_stored(RepositoryState, document, member_errors=member_errors, **runs)


def _read_run(raw: object) -> Run | None:
    return json_codec.read_stored(Run, raw) if json_values.mapping(raw) else None


def to_mapping(value: BackupState | RepositoryState | Run) -> dict[str, object]:
    """Returns the plain value of the document, or of a part of it, without empty fields."""
    if isinstance(value, BackupState):
        second = to_mapping(value.second)
        return to_mapping(value.first) | ({"second": second} if second else {})
    fields = value._asdict()
    if isinstance(value, RepositoryState):
        fields["member_errors"] = value.member_error_lines
    return {name: to_mapping(field) if isinstance(field, Run) else field for name, field in fields.items() if field}


def pgbackrest_needed(installed: str, major: int) -> str | None:
    """Returns the version of pgBackRest that this PostgreSQL needs, or None if the `installed` one is recent enough."""
    # A PostgreSQL that is newer than the table needs at least what the table's newest one does.
    newest_known_major = max(_MIN_PGBACKREST_VERSION)
    needed = _MIN_PGBACKREST_VERSION.get(min(major, newest_known_major))
    return needed if needed is not None and is_older(installed, needed) else None


def is_older(installed: str, needed: str) -> bool:
    """Returns whether the installed version of pgBackRest is older than the needed one."""
    return _version_numbers(installed) < _version_numbers(needed)


def _version_numbers(version: str) -> list[int]:
    return [json_values.number(part.removesuffix("dev")) for part in version.split(".")]
