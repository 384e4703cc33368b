"""Defines pgctl's errors. There is one class for each case that a caller handles differently.

Every error has a short factual message (lower case, no full stop), an optional `detail` (circumstances) and an optional
`hint` (whole sentences that say what to do next), after PostgreSQL's error style guide. Nothing here formats for a terminal
or logs. A rejected compare-and-set is not an error but a value: see `dcs.store`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum
from typing import NamedTuple

_BEFORE_HINT = "  hint: "
"""Separates an error from its hint where both are sent or stored as one line. Members of every release rely on it."""


class ExitCode(IntEnum):
    """The exit status of pgctl's programs. Every command uses the same numbers."""

    DONE = 0  # done, or already so
    FAILED = 1  # refused or failed
    USAGE = 2  # wrong arguments
    UNKNOWN = 3  # the outcome is not known
    DCS_UNREACHABLE = 4  # the DCS did not answer


class Failure(NamedTuple):
    """The message, detail and hint of an error, as a value that can be stored and sent."""

    message: str
    detail: str = ""
    hint: str = ""

    def __str__(self) -> str:
        return f"{self.message}: {self.detail}" if self.detail else self.message

    @property
    def line(self) -> str:
        """Message, detail and hint as one line, for logs and for the body of an answer."""
        return f"{self}{_BEFORE_HINT}{self.hint}" if self.hint else str(self)

    @classmethod
    def parse(cls, line: str) -> "Failure":
        """Splits a text that `line` has produced into message and hint. The detail stays a part of the message."""
        message, _, hint = line.partition(_BEFORE_HINT)
        return cls(message, hint=hint)


class PgctlError(Exception):
    """The base class of pgctl's errors. `exit_code` is the status with which a program exits because of the error."""

    exit_code = ExitCode.FAILED

    def __init__(self, message: str, *, detail: str = "", hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.detail = detail
        self.hint = hint

    def __str__(self) -> str:
        return str(self.failure)

    @property
    def failure(self) -> Failure:
        return Failure(self.message, self.detail, self.hint)

    @property
    def with_hint(self) -> str:
        """Message, detail and hint as one line, for logs and for other members."""
        return self.failure.line


class ConfigError(PgctlError):
    """The configuration is missing, unreadable or wrong: the operator must fix it."""


class UsageError(PgctlError):
    """The command line is wrong: the caller must fix it."""

    exit_code = ExitCode.USAGE


class NotSent(PgctlError):
    """No connection: refused, name not found, handshake failed, or connecting took too long. Nothing was sent."""


class CertificateRefused(NotSent):
    """The other side wants a client certificate that it knows, and did not read the request. `detail` says what is wrong."""


class NoReply(PgctlError):
    """The request left this host and no complete answer came; it may have been carried out."""


class StoreUnreachable(PgctlError):
    """The DCS did not answer, or refused for a reason of its own; a write was certainly not applied."""

    exit_code = ExitCode.DCS_UNREACHABLE
    is_denial = False
    """Whether the DCS has answered that this login is wrong or lacks a permission. It may then still serve other clients."""


class OutcomeUnknown(PgctlError):
    """A write or a command was sent and no answer came: it may have been applied."""

    exit_code = ExitCode.UNKNOWN


class ChangeFailed(PgctlError):
    """A change was accepted, and was then seen to end without the effect that was asked for."""


class TimeIsUp(PgctlError):
    """The command's --timeout has expired, so it sends no further request and waits no longer."""


class Interrupted(PgctlError):
    """Ctrl-C or another signal has ended the command."""


class ServerError(PgctlError):
    """The local PostgreSQL server or one of its binaries failed."""


class StillEnding(ServerError):
    """A start failed because a process of the previous server was still exiting. An immediate retry may succeed."""


class StillStarting(ServerError):
    """The server was started, and does not accept connections yet."""


class NotBegun(ServerError):
    """A clone or a rewind could not begin, for example because its source did not answer. The data are unchanged."""


class PremisesChanged(NotBegun):
    """A job was not begun, because the cluster has changed since it was requested."""


class Postponed(ServerError):
    """Work was stopped so as not to block the server's other sessions, and must be tried again later. It has not failed."""


class PeerError(PgctlError):
    """Another member's agent did not answer, or refused."""


class RequestRefused(PgctlError):
    """A switchover, failover or restart cannot be done as asked; `detail` lists every blocker."""


@contextmanager
def explained(message: str, *, hint: str = "", kind: type[PgctlError] = ServerError) -> Iterator[None]:
    """Converts an OSError inside the block to an error of the class `kind`, whose detail is the system's reason."""
    try:
        yield
    except OSError as error:
        raise kind(message, detail=error.strerror or str(error), hint=hint) from error
