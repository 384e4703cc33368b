"""Describes the progress of a major upgrade, as far as the DCS shows it. Pure."""

from pgctl.model.features.upgrade import Step
from pgctl.model.overview.pictures import Picture, Source
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import lsns
from pgctl.primitives.units import show_bytes


def unreachable_members(picture: Picture) -> tuple[str, ...]:
    """Returns the members that give no sign of life, whether or not their keys in the DCS have expired yet."""
    return tuple(sorted(name for name, member in picture.members.items() if member.source is Source.NONE))


def is_unreachable(picture: Picture, name: str) -> bool:
    """Returns whether a member that the plan names gives no sign of life. The DCS may have no other trace of it."""
    return name not in picture.members or name in unreachable_members(picture)


def lag(cluster: Cluster) -> int | None:
    """Returns the bytes of WAL that the server of the other version has yet to apply; None if that is unknown.

    The lag needs a running primary: only then are its position and those of its slots in `/status` from the same moment.
    """
    if not membership.is_leading(cluster.leader_member):
        return None
    confirmed = min((lsn for slot, lsn in cluster.status.slots.items() if cluster.upgrade.keeps_slot(slot)), default=None)
    return None if confirmed is None else lsns.lag(cluster.status.optime, confirmed)


def keeper_state(picture: Picture) -> str:
    """Says how the member that is kept for a rollback follows, after its name in a sentence."""
    cluster = picture.cluster
    if is_unreachable(picture, cluster.upgrade.keeper):
        return "is unreachable"
    if not membership.is_leading(cluster.leader_member):
        return "has no primary to follow"
    lag_bytes = lag(cluster)
    return f"is {show_bytes(lag_bytes)} behind" if lag_bytes else "follows"


def broken_rollback(cluster: Cluster) -> str | None:
    """Says why the member that is kept for a rollback does not have everything; None if no reason is known."""
    plan = cluster.upgrade
    keeper_clause = f"{plan.keeper} keeps PostgreSQL {plan.former}"
    if plan.keeper and plan.fault and plan.rollback_step != Step.FOLLOWING:
        return f"{keeper_clause}, and does not follow: {plan.fault}"
    return f"{keeper_clause}, and does not have everything: {plan.missing}" if plan.keeper and plan.missing else None


def unverified_rollback(cluster: Cluster) -> str | None:
    """Says why it is not known whether the member that is kept for a rollback has everything; None if that is known."""
    plan = cluster.upgrade
    keeper = cluster.member(plan.keeper)
    if keeper is None or keeper.upgrade is None:
        return None
    return f"{plan.keeper} keeps PostgreSQL {plan.former}, and may not have everything: it is {keeper.upgrade}"


def progress(cluster: Cluster) -> str | None:
    """Returns what each member does for the upgrade, and the replication lag; None if there is neither."""
    parts = [f"{member.name}: {member.upgrade}" for member in cluster.members if member.upgrade is not None]
    is_replicating = cluster.upgrade.revocable and cluster.upgrade.step != Step.ORDERED
    if is_replicating and (lag_bytes := lag(cluster)) is not None:
        parts.append(f"replication lag {show_bytes(lag_bytes)}")
    return "; ".join(parts) or None


def lost_primary_advice(cluster: Cluster) -> str | None:
    """Says how the cluster gets a leader again if a live upgrade has lost its new primary. Returns None otherwise."""
    plan = cluster.upgrade
    if not plan.can_fall_back or cluster.leader is not None or cluster.member(plan.new_primary) is not None:
        return None
    if cluster.alarms:  # the new primary cannot write its key, and no member could take over
        return None
    if cluster.member(plan.leader) is None or not (plan.open or plan.keeper):
        return None
    how = "by itself" if plan.unclaimed else f"by `pgctl upgrade --back`, which loses what only {plan.new_primary} has"
    what_happened = f"{plan.new_primary} is lost with PostgreSQL {plan.to}"
    return f"{what_happened}. Unless a standby takes over within seconds, the cluster falls back to {plan.leader} {how}"


def wait_for_dcs(cluster: Cluster) -> str | None:
    """Says that an upgrade or a rollback waits, if the DCS shows that it accepts no writes. Returns None otherwise."""
    plan = cluster.upgrade
    if not plan.open or not cluster.alarms:
        return None
    why = cluster.alarms[0].problem
    return f"The change to PostgreSQL {plan.to} waits, because {why}. Once that is fixed, it continues or is given up"


def note(cluster: Cluster) -> str | None:
    """Returns a sentence about an upgrade or a rollback that is under way; None if there is none."""
    plan = cluster.upgrade
    if (advice := wait_for_dcs(cluster) or lost_primary_advice(cluster)) is not None:
        return advice
    if not plan.open:
        return None
    operation = f"{'Rollback' if plan.is_rollback else 'Upgrade'} to PostgreSQL {plan.to}"
    if plan.fault and plan.revocable:
        return f"{operation} is being given up: {plan.fault}"
    details = progress(cluster)
    how_to_cancel = ". `pgctl upgrade --cancel` ends it" if plan.revocable else ""
    with_details = f": {details}" if details else ""
    return f"{operation} under way{with_details}{how_to_cancel}"
