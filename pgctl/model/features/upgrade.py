"""The plan of a major upgrade, as it is stored in the DCS. Every agent respects it; `pgctl.upgrade` carries it out.

An upgrade *in place* stops the leader and runs pg_upgrade. In a *live* upgrade a standby gets the new version and follows by
logical replication, until the leader stops for it: that is the *handover*. Afterwards the former leader may follow with the
former version, so that the cluster can roll back. It is then called the *keeper*.

A plan always describes one move, from the member `leader` to the member `new_primary`. The two fields do not change at the
handover. To go back, the plan is *reversed* into the opposite move. A *rollback* does that as a second live upgrade. A
*fallback* does it at once, because the new primary was lost after the handover. For example:

    plan                    leader  new_primary  former  to
    live upgrade            db1     db2          16      17
    rollback, or fallback   db2     db1          17      16
"""

from enum import StrEnum
from typing import NamedTuple

from pgctl.primitives.units import show_bytes, show_duration

IN_PLACE = "in place"
LIVE = "live"
BACK = "back"
"""Requested instead of a method, to roll back to the previous version."""

SLOT_PREFIX = "pgctl_upgrade_"
"""The prefix of the names of a live upgrade's slots."""

FORMAT = 2
"""The version of the protocol of live upgrades, as the plan records it.

From version 2 on, `new_primary` sets `claimed` before it acquires the leader lock. So a plan without `claimed` proves that
`new_primary` has accepted no write.
"""
AUTOMATIC = "automatic"
"""The kind of fallback that the agents begin, because the lost primary never accepted a write."""
FORCED = "forced"
"""The kind of fallback that an operator requests, who thereby gives up the lost primary's writes."""

_MAX_FAULT_LENGTH = 600
"""The plan's `fault` is cut to so many characters, because every cycle reads it. The log has the whole text."""


class Step(StrEnum):
    """The progress of an upgrade. Before UPGRADED another member may take over, which cancels the upgrade.

    In place the steps are ORDERED, UPGRADING, UPGRADED, DONE; live they are ORDERED, PUBLISHED, FOLLOWING, UPGRADED, DONE.
    """

    ORDERED = "ordered"
    """The leader checks the cluster, and prepares the new version's data directory while it serves clients."""
    UPGRADING = "upgrading"
    """The new system identifier is recorded. The leader stops, and pg_upgrade fills the new data directory."""
    PUBLISHED = "published"
    """The leader keeps all changes from now on. `new_primary` turns its own data into a server of the new version."""
    FOLLOWING = "following"
    """The new server runs and follows. The leader compares the data, stops, and hands over."""
    UPGRADED = "upgraded"
    """Only the new version's data is authoritative from now on. A server of the new version is started on it."""
    DONE = "done"
    GIVEN_UP = "given up"


class UpgradeProgress(NamedTuple):
    """How far a member is with its present part of a live upgrade. A total is 0 if this phase does not count that."""

    phase: str = ""
    """Such as "cloning"."""
    tables: int = 0
    tables_total: int = 0
    bytes: int = 0
    bytes_total: int = 0
    seconds_left: int = 0
    """The time that this phase still needs, at its speed so far; 0 if that is not known."""

    def __str__(self) -> str:
        parts = (
            self.phase,
            f"{self.tables} of {self.tables_total} tables" if self.tables_total else "",
            f"{show_bytes(self.bytes)} of {show_bytes(self.bytes_total)}" if self.bytes_total else "",
            f"about {show_duration(self.seconds_left)} left" if self.seconds_left else "",
        )
        return ", ".join(part for part in parts if part)


class UpgradePlan(NamedTuple):
    """The key `upgrade`. It stays after the upgrade, so that members that were down can recognize their old data."""

    to: int = 0
    """The major version that the cluster moves to; 0 if no upgrade was ever requested."""
    method: str = IN_PLACE
    step: str = Step.ORDERED
    leader: str = ""
    """The member that was the leader when this move was requested. It runs the upgrade."""
    old: str = ""
    """The cluster's system identifier before this move."""
    new: str = ""
    """The cluster's system identifier after this move; empty until it is known."""
    by: str = ""
    """Who requested the upgrade."""
    fault: str = ""
    """Why the upgrade was given up, or a live one is about to be. Later it says what went wrong with the rollback."""
    new_primary: str = ""
    """Live: the member whose server has the version `to` first, and that is the leader after the handover."""
    copies: tuple[str, ...] = ()
    """Live: the standbys that clone the new version's server before the handover, while their own server keeps running."""
    copied: tuple[str, ...] = ()
    """The members in `copies` that have finished."""
    former: int = 0
    """The major version that the cluster moves from; 0 if it was not recorded."""
    rollback_member: str = ""
    """Live: the member that is chosen to become the keeper after the handover; empty if no rollback is wanted.

    Reversing the plan leaves this field as it is. The property `keeper` says whether the member has that role now.
    """
    rollback_step: str = ""
    """Live: empty until the keeper has subscribed, then FOLLOWING; GIVEN_UP once no rollback is possible."""
    format: int = 0
    """Live: `FORMAT`. A plan that was stored without it does not show whether `new_primary` has accepted writes."""
    claimed: bool = False
    """Live: `new_primary` has announced that it will acquire the leader lock, so it may have accepted writes."""
    fallback: str = ""
    """Live: AUTOMATIC or FORCED in the plan of a fallback, whose `leader` is the lost primary; otherwise empty."""
    timeline: int = 0
    """The old version's last timeline, from UPGRADED on; 0 if it was not recorded."""
    missing: str = ""
    """Live: what the new version has and the keeper lacks, such as a new table; empty if nothing is known to be missing."""

    @property
    def open(self) -> bool:
        """Whether an upgrade was requested, and has neither finished nor been given up."""
        return self.to != 0 and self.step not in (Step.DONE, Step.GIVEN_UP)

    @property
    def revocable(self) -> bool:
        """Whether the upgrade is open, and the old version's data is still authoritative."""
        return self.open and self.step != Step.UPGRADED

    @property
    def unfinished_copies(self) -> tuple[str, ...]:
        """The standbys that must finish their clone before the handover."""
        return tuple(name for name in self.copies if name not in self.copied)

    @property
    def is_rollback(self) -> bool:
        """Whether this plan is reversed, which shows in that it moves to the member that has kept the previous version."""
        return self.rollback_member != "" and self.rollback_member == self.new_primary

    @property
    def keeper(self) -> str:
        """The member that keeps the former version now, so that the cluster can roll back; empty if there is none.

        That is `rollback_member`, from the handover until the rollback begins or is given up.
        """
        is_upgraded = self.step in (Step.UPGRADED, Step.DONE)
        is_rollback_possible = is_upgraded and not self.is_rollback and self.rollback_step != Step.GIVEN_UP
        return self.rollback_member if is_rollback_possible else ""

    @property
    def handed_over(self) -> bool:
        """Whether the leader of a live upgrade has stopped for `new_primary`, whose data is authoritative."""
        return self.method == LIVE and self.step in (Step.UPGRADED, Step.DONE)

    @property
    def unclaimed(self) -> bool:
        """Whether `new_primary` is known to have accepted no write since the handover."""
        return self.handed_over and self.open and self.format >= FORMAT and not self.claimed

    @property
    def can_fall_back(self) -> bool:
        """Whether the plan allows a fallback: the handover has happened, and the rollback was not given up.

        The caller must still check that the new primary is lost, and that `leader` still has its old data.
        """
        return self.handed_over and self.rollback_step != Step.GIVEN_UP

    def is_upgrade_subscriber(self, member: str) -> bool:
        """Whether this member's server follows one of another version by logical replication, and so is ineligible."""
        is_published = self.method == LIVE and self.revocable and self.step != Step.ORDERED
        follows_old_version = is_published and self.new_primary == member
        is_kept_for_rollback = self.keeper != "" and self.keeper == member
        return follows_old_version or is_kept_for_rollback

    def is_converting(self, member: str) -> bool:
        """Whether a live upgrade is converting this standby to the new version, for which it stops the standby's server."""
        return self.method == LIVE and self.step == Step.PUBLISHED and self.new_primary == member and not self.fault

    def is_own_data(self, identifier: str | None, upgraded_from: str) -> bool:
        """Whether data with this system identifier is the cluster's, before or after an upgrade, even an abandoned one.

        `upgraded_from` is the system identifier of the data from which a live upgrade has made this data, if one has.
        """
        return identifier in (self.old, self.new) or self.was_converted_from_old(upgraded_from)

    def was_converted_from_old(self, upgraded_from: str) -> bool:
        """Whether a live upgrade has made data, whose origin is `upgraded_from`, from the cluster's before this move."""
        return self.old != "" and upgraded_from == self.old

    def is_closed_to_clients(self, member: str, identifier: str | None, upgraded_from: str, leader: str | None) -> bool:
        """Returns whether a live upgrade keeps clients from writing on that member, although its server is out of recovery.

        That is so for the `keeper`, and for `new_primary` until it is the leader. `identifier` is the system identifier of
        the member's data, and `upgraded_from` that of the data from which a live upgrade has made them. `leader` is the
        member that holds the leader lock now.
        """
        keeps_former_version = self.keeper == member and identifier == self.old
        if keeps_former_version:
            return True
        is_new_primary = self.open and self.method == LIVE and self.new_primary == member
        if not is_new_primary:
            return False
        if not self.handed_over:
            # Its server is a subscriber as soon as its data have been converted to the new version.
            return not self.fault and self.was_converted_from_old(upgraded_from)
        former_leader_holds_lock = leader == self.leader
        return identifier == self.new and former_leader_holds_lock

    def stops_for_pg_upgrade(self, member: str) -> bool:
        """Returns whether that member stops its server to upgrade it in place."""
        return self.open and self.method == IN_PLACE and self.leader == member and self.step != Step.ORDERED

    def awaits_commit(self, identifier: str | None) -> bool:
        """Returns whether data with this system identifier comes from pg_upgrade, and awaits the step UPGRADED."""
        return self.open and self.method == IN_PLACE and self.step == Step.UPGRADING and self.new == identifier

    def keeps_slot(self, slot: str) -> bool:
        """Returns whether this slot must stay, because a server of another version gets its changes through it."""
        return self.method == LIVE and (self.open or self.keeper != "") and slot.startswith(SLOT_PREFIX)

    def reversed(self, step: Step) -> "UpgradePlan":
        """Returns the plan with the versions, the system identifiers and the two members exchanged, at that step."""
        return self._replace(
            to=self.former,
            former=self.to,
            leader=self.new_primary,
            new_primary=self.leader,
            old=self.new,
            new=self.old,
            step=step,
            fault="",
            missing="",
            copies=(),
            copied=(),
            claimed=False,
            fallback="",
        )

    def fallen_back(self, kind: str, why: str) -> "UpgradePlan":
        """Returns the plan of a fallback of this `kind`, AUTOMATIC or FORCED.

        It is the plan of a rollback whose handover has happened, so the former leader's data are authoritative again.
        """
        return self.reversed(Step.UPGRADED)._replace(
            rollback_member=self.leader, rollback_step="", format=FORMAT, fallback=kind, fault=why
        )

    def abandoned(self, why: str) -> "UpgradePlan | None":
        """Returns the plan with the upgrade given up; None if it is too late for that, or has been done already.

        An upgrade in place goes straight to GIVEN_UP. A live upgrade only gets its fault (see `with_fault`), because its
        leader must first remove the publications and slots.
        """
        if not self.revocable:
            return None
        if self.method == LIVE:
            return None if self.fault else self.with_fault(why)
        return self._replace(step=Step.GIVEN_UP, fault=why[:_MAX_FAULT_LENGTH])

    def with_missing(self, missing: str) -> "UpgradePlan":
        return self._replace(missing=missing[:_MAX_FAULT_LENGTH])

    def with_fault(self, why: str) -> "UpgradePlan":
        """Returns the plan with `why` as its `fault`. A rollback thereby ends: the finished upgrade's plan is restored."""
        plan = self.reversed(Step.DONE) if self.is_rollback else self
        return plan._replace(fault=why[:_MAX_FAULT_LENGTH])
