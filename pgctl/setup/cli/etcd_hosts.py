"""The members of etcd on the cluster's own hosts, for `list`, `doctor` and `forget`."""

from collections.abc import Mapping
from contextlib import closing, suppress

from pgctl.cli.context import CommandContext
from pgctl.model.reports.etcd_status import EtcdStatus, describe
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup import etcd_members
from pgctl.setup.etcd_members import EtcdMember, EtcdMembers

_ANSWER_WITHIN = 2.0
_LEAVE_WITHIN = Seconds(20.0)


def read(context: CommandContext, options: Mapping[str, object]) -> tuple[EtcdStatus, ...]:
    """Reads the etcd member of each host. Returns none if etcd does not answer, which the command has already reported."""
    try:
        return etcd_members.read_voting_members(options, context.clock, context.budget(_ANSWER_WITHIN))
    except (StoreUnreachable, OutcomeUnknown):
        return ()


def line(context: CommandContext, options: Mapping[str, object]) -> str:
    """Returns the line below the members that says how many etcd members may fail."""
    statuses = read(context, options)
    joining = "".join(
        f"etcd: {name} has not finished its join; if it was given up: pgctl forget {name}\n"
        for name in (learners(context, options) if statuses else ())
    )
    return f"{describe(statuses)}\n{joining}" if statuses else ""


def learners(context: CommandContext, options: Mapping[str, object]) -> dict[str, EtcdMember]:
    """Returns the members of etcd that have no vote yet, by name. One that has never started is named by its address."""
    with suppress(StoreUnreachable, OutcomeUnknown), closing(EtcdMembers(options, context.clock)) as members:
        return {each.name or each.address: each for each in members.list() if each.learner}
    return {}


def names(context: CommandContext, options: Mapping[str, object]) -> set[str]:
    """Returns the names that `remove` takes."""
    return {status.name for status in read(context, options)} | learners(context, options).keys()


def remove(context: CommandContext, options: Mapping[str, object], name: str) -> str | None:
    """Removes a lost host from etcd. Returns the message to print, or None if the host is not an etcd member.

    Raises StoreUnreachable, OutcomeUnknown.
    """
    statuses = etcd_members.read_voting_members(options, context.clock, context.budget(_ANSWER_WITHIN))
    status = next((status for status in statuses if status.name == name), None)
    learner = learners(context, options).get(name)
    if status is None and learner is None:
        return None
    if learner is None and status is not None and not status.problem:
        return (
            f"{name} stays an etcd member, for etcd runs there. To remove it, stop that (systemctl disable --now "
            f"pgctl-etcd), and repeat: pgctl forget {name}"
        )
    with closing(EtcdMembers(options, context.clock)) as members:
        for member in members.list():
            if member == learner or (learner is None and member.name == name):
                members.remove(member, _LEAVE_WITHIN)
        return f"{name} is removed from etcd. etcd: {etcd_members.fault_tolerance(members.list())}"
