"""Warns during a `pgctl setup` without a backup if this host's pgBackRest is too old for its PostgreSQL."""

import re
from contextlib import suppress

from pgctl.cli.context import CommandContext
from pgctl.config import machine
from pgctl.model.features import backups
from pgctl.primitives.errors import PgctlError
from pgctl.setup.cli.origin import Origin
from pgctl.setup.files.configuration import Member
from pgctl.setup.system import host

_ANSWER_WITHIN = 10.0


class NewCluster(Origin):
    """The origin, or source of data, of a cluster that starts empty. It only warns of an old pgBackRest."""

    def __init__(self, context: CommandContext) -> None:
        self._context = context

    def member(self, member: Member) -> Member:
        # 0 stands for an unknown version, which causes no warning.
        major = machine.versioned_directories().get(member.bin_dir, 0)
        if warning := old_pgbackrest_warning(major):
            self._context.warn(warning)
        return member


def old_pgbackrest_warning(major: int) -> str | None:
    """Returns a warning if the installed pgBackRest, or else the one that apt offers, is too old for this PostgreSQL."""
    if backups.pgbackrest_needed("0", major) is None:  # even a version 0 would do, so this PostgreSQL has no minimum
        return None
    installed = installed_version()
    version = installed or _offered_version()
    needed = backups.pgbackrest_needed(version, major) if version else None
    if needed is None:
        return None
    available = f"this host has {version}" if installed else f"apt offers {version}"
    return (
        f"backups of PostgreSQL {major} need pgBackRest {needed} or later, and {available}: "
        "install it on every host, as from postgresql.org, before `pgctl backup enable`"
    )


def installed_version() -> str | None:
    """Returns the version of pgBackRest on this host; None if there is none."""
    with suppress(PgctlError):
        # It prints, for example, "pgBackRest 2.55.1".
        return host.run(("pgbackrest", "version"), timeout=_ANSWER_WITHIN).strip().rpartition(" ")[2]
    return None


def _offered_version() -> str | None:
    with suppress(PgctlError):
        package = host.run(("apt-cache", "show", "--no-all-versions", "pgbackrest"), timeout=_ANSWER_WITHIN)
        if version := re.search(r"^Version: ([\d.]+)", package, re.MULTILINE):
            return version[1]
    return None
