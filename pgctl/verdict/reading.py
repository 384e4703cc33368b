"""The input and the output of the checks. Values only."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from pgctl.config.reader import Problem
from pgctl.config.sections import PostgresSection
from pgctl.model.cluster import Cluster
from pgctl.model.peer_status import PeerStatus
from pgctl.model.values import json_values
from pgctl.model.values.etcd_status import EtcdStatus
from pgctl.primitives.errors import PgctlError

MUCH_WAL = 1024**3
"""Bytes. This is PostgreSQL's default max_wal_size: a server keeps no more for itself."""


class Severity(StrEnum):
    ERROR = "error"
    WARNING = "warning"


class Fact(NamedTuple):
    """Something that a check found. `remedy` is the command that fixes it, or says where to look."""

    problem: str
    evidence: str
    remedy: str
    member: str = ""
    severity: Severity | None = None
    """The severity, if it is not that of the check."""


class Certificate(NamedTuple):
    """A certificate that this host's configuration names, and when it expires."""

    place: str
    path: str
    ends: datetime


class Login(NamedTuple):
    """A login of this host's agent that was refused, or that succeeded only with the previous password."""

    place: str
    """The role's key in the configuration."""
    role: str
    server: str
    refusal: str
    by_previous: bool = False


@dataclass(frozen=True, slots=True)
class Host:
    """An agent's configuration on this host, as far as this user may read it."""

    source: str
    scope: str
    name: str
    faults: tuple[Problem, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    postgres: PostgresSection | None = None
    """None if the configuration does not say where the server listens."""
    server_certificate: datetime | None = None
    """When the certificate that the server presents expires."""
    logins: tuple[Login, ...] = ()
    pooler_logins: tuple[Login, ...] = ()


@dataclass(frozen=True, slots=True)
class Reading:
    """Everything that was read. `answers` has each member that was asked, also those that did not answer."""

    scope: str
    now: datetime
    cluster: Cluster | None = None
    """None if the DCS did not answer, or is configured wrongly."""
    store_error: PgctlError | None = None
    answers: tuple[PeerStatus, ...] = ()
    host: Host | None = None
    votes: tuple[EtcdStatus, ...] = ()
    """The members of etcd, if it runs on the cluster's own hosts."""

    @property
    def by_name(self) -> Mapping[str, PeerStatus]:
        return {answer.name: answer for answer in self.answers}

    def command(self, name: str, *words: str) -> str:
        """Returns a command for this cluster, quoted for a shell, such as `pgctl restart prod --pending`."""
        return shlex.join(("pgctl", name, self.scope, *words))


def own_fields(answer: PeerStatus) -> Mapping[str, object]:
    """Returns the part of a status that only pgctl's agents send. It is empty for Patroni."""
    return json_values.fields(answer.body.get("pgctl"))
