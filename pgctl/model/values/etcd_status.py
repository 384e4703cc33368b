"""The etcd members on the cluster's own hosts: how many may fail, and which version each may run next. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.primitives.units import show_bytes


class EtcdStatus(NamedTuple):
    """One etcd member. `problem` says why it does not answer. `size` is its database in bytes."""

    name: str
    url: str
    problem: str = ""
    version: str = ""
    size: int = 0
    leads: bool = False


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


def verdict(members: Sequence[EtcdStatus]) -> str:
    """Says how many members may fail, and which do not answer."""
    unreachable = [member.name for member in members if member.problem]
    spare = (len(members) - 1) // 2 - len(unreachable)
    more = "no other" if unreachable else "none"
    may = f"{more} may fail" if spare < 1 else "any one may fail" if spare == 1 else f"any {spare} may fail"
    without = f"{', '.join(unreachable)} {'does' if len(unreachable) == 1 else 'do'} not answer, " if unreachable else ""
    return f"{len(members)} {'member' if len(members) == 1 else 'members'}, {without}{may}"


def describe(members: Sequence[EtcdStatus]) -> str:
    """The verdict, with the running versions and the size of the data."""
    versions = " and ".join(sorted({member.version for member in members if member.version}))
    grown = f"; {show_bytes(largest(members))} of data" if largest(members) else ""
    return f"etcd {versions}".rstrip() + f": {verdict(members)}{grown}"


def largest(members: Sequence[EtcdStatus]) -> int:
    """The size of the largest database. All members hold the same data, but their free pages differ."""
    return max((member.size for member in members), default=0)


def host_report(members: Sequence[EtcdStatus], name: str, installed: str) -> EtcdHost:
    """The report of host `name`, which has version `installed`.

    Members of etcd may differ by one minor version, and etcd cannot be downgraded.
    """
    own = next((member for member in members if member.name == name), EtcdStatus(name, ""))
    unreachable, to = [member.name for member in members if member.problem], _minor(installed)
    older = [member for member in members if member.version and _minor(member.version) < to]
    problem = ""
    if unreachable:
        problem = f"etcd on {', '.join(unreachable)} does not answer"
    elif to < _minor(own.version):
        problem = f"etcd {installed} is installed on {name}, and cannot replace the newer {own.version}"
    elif apart := [member for member in older if _minor(member.version) < (to[0], to[1] - 1)]:
        one, version = apart[0].name, apart[0].version
        major, minor = _minor(version)
        problem = f"{version} runs on {one}, and etcd {installed} cannot follow it: install {major}.{minor + 1} first"
    return EtcdHost(installed, own.version, own.leads, problem, tuple(member.name for member in older))


def _minor(version: str) -> tuple[int, int]:
    """(3, 4) for 3.4.23; (0, 0) for a text that is not a version."""
    numbers = [int(part) if part.isdigit() else 0 for part in version.split(".")]
    return (*numbers, 0, 0)[0], (*numbers, 0, 0)[1]
