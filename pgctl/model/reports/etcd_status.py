"""The etcd members on the cluster's own hosts: how many may fail, and which version each may run next. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.model.reports.dcs_servers import show_tolerated_failures
from pgctl.primitives.units import show_bytes

_CANNOT_FOLLOW = "{member.version} runs on {member.name}, and etcd {installed} cannot follow it: install {needed} first"
_MIN_RELEASE_FOR_UPGRADE = {(3, 6): (3, 5, 32), (3, 7): (3, 6, 11)}
"""The earliest release that may be upgraded to a minor version. Source: etcd's upgrade guides for 3.6 and 3.7."""
_SNAPSHOT_NEEDED_FROM = (3, 6)
"""From this version on etcd does not start on older data that have no snapshot."""


class EtcdStatus(NamedTuple):
    """One etcd member. `problem` says why it does not answer. `size` is its database in bytes."""

    name: str
    url: str
    problem: str = ""
    version: str = ""
    size: int = 0
    leads: bool = False
    lags: bool = False
    """It answers, and does not keep up with the other members."""
    expects_server: bool = False
    """Its certificate shows that its host has joined for a PostgreSQL server, and not as a witness."""


class EtcdHost(NamedTuple):
    """A host's report on its etcd: the `installed` and the `running` version. All is empty if the host has no etcd.

    `problem` says why the installed version cannot replace the running one now.
    """

    installed: str = ""
    running: str = ""
    leads: bool = False
    problem: str = ""
    older: tuple[str, ...] = ()
    """The etcd members that run an older version than the one installed here."""
    reconfigured: bool = False
    """Its configuration has changed since it started."""

    @property
    def outdated(self) -> bool:
        """Whether a restart would give this etcd another version or configuration."""
        return self.running != self.installed or self.reconfigured


def describe_tolerance(members: Sequence[EtcdStatus]) -> str:
    """Says how many more etcd members may fail without a loss of quorum, and which do not answer."""
    unreachable = [member.name for member in members if member.problem]
    tolerated_failures = (len(members) - 1) // 2 - sum(bool(member.problem) or member.lags for member in members)
    may_fail = show_tolerated_failures(tolerated_failures, has_lost_one=bool(unreachable))
    verb = "is" if len(unreachable) == 1 else "are"
    unreachable_note = f"{', '.join(unreachable)} {verb} unreachable, " if unreachable else ""
    noun = "member" if len(members) == 1 else "members"
    return f"{len(members)} {noun}, {unreachable_note}{may_fail}"


def describe(members: Sequence[EtcdStatus]) -> str:
    """Returns how many may fail, with the running versions and the size of the data."""
    versions = " and ".join(sorted({member.version for member in members if member.version}))
    data_size = f"; {show_bytes(largest_database_size(members))} of data" if largest_database_size(members) else ""
    return f"etcd {versions}".rstrip() + f": {describe_tolerance(members)}{data_size}"


def largest_database_size(members: Sequence[EtcdStatus]) -> int:
    """Returns the size of the largest database. All members hold the same data, but their free pages differ."""
    return max((member.size for member in members), default=0)


def host_report(members: Sequence[EtcdStatus], name: str, installed: str, *, has_snapshot: bool = True) -> EtcdHost:
    """Returns the report of host `name`, which has version `installed`. `has_snapshot` is about that host's etcd."""
    this_member = next((member for member in members if member.name == name), EtcdStatus(name, url=""))
    installed_series = _major_and_minor(installed)
    older_members = [member for member in members if member.version and _major_and_minor(member.version) < installed_series]
    return EtcdHost(
        installed=installed,
        running=this_member.version,
        leads=this_member.leads,
        problem=_restart_problem(this_member, installed, members, older_members, has_snapshot=has_snapshot),
        older=tuple(member.name for member in older_members),
    )


def _restart_problem(
    this_member: EtcdStatus,
    installed: str,
    members: Sequence[EtcdStatus],
    older_members: Sequence[EtcdStatus],
    *,
    has_snapshot: bool,
) -> str:
    """Returns the first of these reasons against restarting this etcd with the installed version, or an empty text.

    1. An etcd member is unreachable.
    2. The installed version is older than the running one, and etcd cannot be downgraded.
    3. An etcd member is two or more minor versions behind, and members may differ by only one.
    4. An etcd member runs a patch release from which the upgrade is not supported.
    5. The new version needs a snapshot, and this etcd has written none.
    """
    name = this_member.name
    if unreachable := [member.name for member in members if member.problem]:
        return f"etcd on {', '.join(unreachable)} is unreachable"
    installed_series = _major_and_minor(installed)
    if installed_series < _major_and_minor(this_member.version):
        return f"etcd {installed} is installed on {name}, and cannot replace the newer {this_member.version}"
    if problem := _skipped_release_problem(older_members, installed):
        return problem
    if this_member in older_members and installed_series >= _SNAPSHOT_NEEDED_FROM and not has_snapshot:
        return f"etcd on {name} has no snapshot yet, which {installed} needs: it writes one after `snapshot-count` changes"
    return ""


def _skipped_release_problem(older_members: Sequence[EtcdStatus], installed: str) -> str:
    """Says which release an etcd member must run before the installed version may; empty if no such step is needed."""
    installed_major, installed_minor = _major_and_minor(installed)
    for member in older_members:
        major, minor = _major_and_minor(member.version)
        if (major, minor) < (installed_major, installed_minor - 1):
            return _CANNOT_FOLLOW.format(member=member, installed=installed, needed=f"{major}.{minor + 1}")
    min_release = _MIN_RELEASE_FOR_UPGRADE.get((installed_major, installed_minor), ())
    for member in older_members:
        if _version_numbers(member.version) < min_release:
            needed = f"{'.'.join(map(str, min_release))} or a later patch release"
            return _CANNOT_FOLLOW.format(member=member, installed=installed, needed=needed)
    return ""


def _major_and_minor(version: str) -> tuple[int, int]:
    """Returns the release series: (3, 4) for 3.4.23, and (0, 0) for a text that is not a version."""
    return _version_numbers(version)[:2]


def _version_numbers(version: str) -> tuple[int, int, int]:
    """Returns (3, 4, 23) for 3.4.23. A part that is missing or is no number counts as 0."""
    numbers = [int(part) if part.isdigit() else 0 for part in version.split(".")]
    major, minor, patch = [*numbers, 0, 0][:3]
    return major, minor, patch
