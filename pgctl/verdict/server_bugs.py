"""This check names the bugs of earlier minor releases of PostgreSQL that can spoil a failover here. It does no I/O.

A bug is listed if pgctl relies on what it breaks, and does not work around it. Source: the release notes of PostgreSQL, as
far as docs/internals/minor-releases.md says.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.units import parse_bool, show_list, show_version, version_number
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading


class _Bug(NamedTuple):
    effect: str
    fixed_in: tuple[str, ...]
    """The first release with the fix, for each major version that has had the bug."""
    applies: Callable[[Settings], bool] = lambda settings: True
    unfixed_in: tuple[int, ...] = ()
    """The major versions whose support had ended before the fix."""

    def describe(self, version: int) -> str | None:
        """Returns the effect and the release that fixes it, or None if a server of this version is not affected."""
        major = version // 10000
        if major in self.unfixed_in:
            return f"{self.effect} (no release of {major} has the fix)"
        fix = next((fix for fix in map(version_number, self.fixed_in) if fix // 10000 == major and version < fix), None)
        return f"{self.effect} (fixed in {show_version(fix)})" if fix else None


def _is_synchronous(settings: Settings) -> bool:
    return settings.synchronous and settings.standby_cluster is None


def _has_logical_slots(settings: Settings) -> bool:
    slots = map(json_values.fields, settings.slots.values())
    is_defined = any(slot.get("plugin") and slot.get("type") != "physical" for slot in slots)
    return is_defined and settings.uses_slots and settings.standby_cluster is None


def _parameter(settings: Settings, name: str) -> object:
    return json_values.fields(settings.postgresql.get("parameters")).get(name)


def _has_failover_slots(settings: Settings) -> bool:
    return _has_logical_slots(settings) and parse_bool(_parameter(settings, "sync_replication_slots")) is not False


def _forces_slot_sync(settings: Settings) -> bool:
    """Returns whether the operator has turned the synchronization of slots on, where the agent would leave it off."""
    is_on = parse_bool(_parameter(settings, "sync_replication_slots")) is True
    return is_on and str(_parameter(settings, "wal_level")).lower() != "logical"


_BUGS = (
    _Bug("right after a start, commits may not wait for the synchronous standby",
         ("13.21", "14.18", "15.13", "16.9", "17.5"), _is_synchronous),
    _Bug("a server that crashes soon after its promotion may not start again", ("13.8", "14.4")),
    _Bug("a standby can loop forever on a WAL record that crosses pages", ("13.19", "14.16", "15.11", "16.7", "17.3")),
    _Bug("advancing a logical slot can give up catalog rows that its consumer needs",
         ("13.21", "14.18", "15.13", "16.9", "17.5"), _has_logical_slots),
    _Bug("a checkpoint can invalidate a new logical slot",
         ("14.21", "15.16", "16.12", "17.8", "18.2"), _has_logical_slots, unfixed_in=(13,)),
    _Bug("synchronized_standby_slots can crash a background process", ("17.3",), _has_failover_slots),
    _Bug("sync_replication_slots shuts a standby down unless wal_level is logical", ("17.6",), _forces_slot_sync),
    _Bug("after a full disk, a replication slot may no longer be saved",
         ("13.23", "14.20", "15.15", "16.11", "17.7", "18.1"), lambda settings: settings.uses_slots),
)  # fmt: skip


def known_bugs(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports each running release that has such bugs. A cluster of one member has no failover, and so no finding."""
    if len(cluster.members) < 2:
        return
    bugs = [bug for bug in _BUGS if bug.applies(cluster.settings)]
    for version in sorted({answer.version for answer in reading.answers if answer.version}):
        descriptions = {bug: text for bug in bugs if (text := bug.describe(version))}
        if descriptions:
            names = [answer.name for answer in reading.answers if answer.version == version]
            remedy = f"install the newest minor release on every host, and then run `{reading.command_to_update_servers()}`"
            if all(version // 10000 in bug.unfixed_in for bug in descriptions):
                remedy = "upgrade to a major version of PostgreSQL that is still supported"
            yield Finding(
                f"PostgreSQL {show_version(version)} on {show_list(names)} has known bugs in replication",
                "; ".join(descriptions.values()),
                remedy,
            )
