"""A live upgrade: what the plan in the store means for this member, and which step is its next. Pure.

The leader has a standby, `first`, become a server of the new version that follows by logical replication. The other standbys
that have room copy its data beside their own, and stay standbys of the leader. Then, once `first` has all, the leader stops,
says so in the plan, and gives up the lead, which `first` takes. Members with a copy change over to it, and stream what was
written since; all others copy the new version's data then.

Law. One version serves, nothing acknowledged is lost, and the plan comes to an end.

Proof. Until the plan says UPGRADED the old version's data count, and `first` may not lead: its data are not the cluster's.
The leader writes UPGRADED only after a stop before which `first` had all, and starts no server afterwards, for its own data
count no longer. A member promoted on the old version's data writes a fault into the plan first. Both writes are compared
with what was read, so one of them is refused. Any other failure becomes a fault as well: the leader then removes what it
keeps for the new version and closes the plan, and `first` copies the leader's data. An agent that is killed finds by the
plan, and by the data here, where to go on.
"""

from pgctl.ha import upgrades
from pgctl.ha.replication import upstream as upstreams
from pgctl.ha.types.effects import WriteUpgrade
from pgctl.ha.types.jobs import LIVE_UPGRADE, HandOverUpgrade, Job, PublishUpgrade, UnpublishUpgrade
from pgctl.ha.types.view import View
from pgctl.model.upgrade import LIVE, Step, UpgradePlan


def open_plan(view: View) -> UpgradePlan:
    """The plan of the live upgrade that is under way; an empty one if there is none."""
    found = view.stored.upgrade
    return found if found.open and found.way == LIVE else UpgradePlan()


def is_first(view: View) -> bool:
    """Whether this member is to get, or has, the new version, and nothing has failed."""
    found = open_plan(view)
    return found.revocable and not found.fault and found.first == view.me


def copies_here(view: View) -> bool:
    """Whether this standby is to copy the new version's data beside its own before the lead moves."""
    found = open_plan(view)
    return found.step == Step.FOLLOWING and not found.fault and view.me in found.copies


def has_copy(view: View) -> bool:
    """Whether this member has a copy of the data that the last plan names."""
    return view.server.upgraded_copy != "" and view.server.upgraded_copy == view.stored.upgrade.new


def copy_in_vain(view: View) -> bool:
    """Whether a copy is left that no upgrade needs; not right after its removal failed."""
    return view.server.upgraded_copy != "" and not copies_here(view) and not failure(view)


def failure(view: View) -> str:
    """Why the last step here failed; empty if none did."""
    job = view.job
    return job.message if job is not None and isinstance(job.job, LIVE_UPGRADE) and job.ended and not job.ok else ""


def done(view: View, kind: type[Job]) -> bool:
    """Whether a job of this kind has just succeeded."""
    return view.job is not None and isinstance(view.job.job, kind) and view.job.ended and view.job.ok


def hindrance(view: View) -> str:
    """Why the leader cannot go on with the upgrade; empty if it can."""
    found, cluster = open_plan(view), view.stored
    if why := upgrades.general_hindrance(view, found):
        return why
    if (first := cluster.member(found.first)) is None:
        return f"{found.first}, which was to get the new version, is gone"
    if found.returns and (first.timeline or 0) <= (view.server.timeline or 0):
        return f"{found.first} does not yet run on a later timeline than {view.me}, and could not lead; try again shortly"
    if gone := [name for name in found.copies if cluster.member(name) is None]:
        return f"{', '.join(gone)}, which was to copy the new version, is gone"
    return failure(view)


def give_up(view: View, why: str) -> tuple[WriteUpgrade, ...]:
    """Gives the upgrade up before a member is promoted on the old version's data: from then on no other data may count."""
    found = open_plan(view)
    return (with_fault(view, why),) if found.revocable and not found.fault else ()


def with_fault(view: View, why: str) -> WriteUpgrade:
    return upgrades.write(view, view.stored.upgrade.failed(why))


def next_job(view: View) -> Job | None:
    """The leader's next job; None while it waits for `first` or for the copies."""
    found = open_plan(view)
    if found.fault:
        return UnpublishUpgrade()
    if found.step == Step.ORDERED:
        return PublishUpgrade()
    member = view.stored.member(found.first)
    first = upstreams.upstream_of(view, member, slot=False) if member is not None else None
    if found.step != Step.FOLLOWING or found.copying or first is None:
        return None
    timeout = view.settings.stop_timeout
    keep, conf = found.back != "" and not found.returns, upstreams.primary_conf(view)
    return HandOverUpgrade(first=first, conf=conf, timeout=timeout, keep_former=keep, returns=found.returns)
