"""Reads and removes the etcd members that run on the cluster's own hosts, for `list`, `doctor` and `forget`.

A learner is an etcd member that has not finished joining, and does not count for the quorum yet. In all functions `options`
are the settings for connecting to etcd.
"""

from collections.abc import Mapping
from contextlib import closing, suppress

from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext
from pgctl.model.reports.etcd_status import EtcdStatus, describe
from pgctl.primitives.errors import OutcomeUnknown, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMember, EtcdMembers
from pgctl.setup.system.outlet import Outlet

_ANSWER_WITHIN = 2.0
_LEAVE_WITHIN = Seconds(20.0)


def read(context: CommandContext, options: Mapping[str, object]) -> tuple[EtcdStatus, ...]:
    """Returns the status of each voting etcd member, or nothing if etcd is unavailable, which the command has reported."""
    try:
        return etcd_members.read_voting_members(options, context.clock, context.budget(_ANSWER_WITHIN))
    except (StoreUnreachable, OutcomeUnknown):
        return ()


def line(context: CommandContext, options: Mapping[str, object]) -> str:
    """Returns what `pgctl list` prints below the members: how many etcd members may fail, and which are still joining."""
    statuses = read(context, options)
    if not statuses:
        return ""
    unfinished_joins = "".join(
        f"etcd: {name} has not finished its join; if it was given up: pgctl forget {name}\n"
        for name in learners(context, options)
    )
    return f"{describe(statuses)}\n{unfinished_joins}"


def learners(context: CommandContext, options: Mapping[str, object]) -> dict[str, EtcdMember]:
    """Returns etcd's learners by name. A learner that has never started is named by its address."""
    with suppress(StoreUnreachable, OutcomeUnknown), closing(EtcdMembers(options, context.clock)) as etcd:
        return {member.name or member.address: member for member in etcd.list() if member.learner}
    return {}


def names(context: CommandContext, options: Mapping[str, object]) -> set[str]:
    """Returns the names of all etcd members, including learners."""
    return {status.name for status in read(context, options)} | learners(context, options).keys()


def remove(context: CommandContext, options: Mapping[str, object], name: str) -> str | None:
    """Removes a lost host from etcd. Returns the message to print, or None if the host is not an etcd member.

    A voting member whose etcd still answers is not lost, so it stays, and the message says how to stop it.
    Raises StoreUnreachable, OutcomeUnknown.
    """
    statuses = etcd_members.read_voting_members(options, context.clock, context.budget(_ANSWER_WITHIN))
    status = next((status for status in statuses if status.name == name), None)
    learner = learners(context, options).get(name)
    outlet = Outlet(context.outbox.sending, context.seconds_until_timeout)  # `hosts` would be slow for `list` to import
    outlet.require_time(f"it is not known whether etcd runs on {name}")
    if status is None and learner is None:
        return None
    is_running_voter = status is not None and not status.problem
    if learner is None and is_running_voter:
        return (
            f"{name} stays an etcd member, for etcd runs there. To remove it, stop that (systemctl disable --now "
            f"pgctl-etcd), and repeat: pgctl forget {name}"
        )
    removal = Change(f"the removal of {name} from etcd", advice="`pgctl list` shows etcd's members.")
    with closing(EtcdMembers(options, context.clock, outlet)) as etcd:
        for member in etcd.list():
            # A learner that has never started has no name in etcd, so a learner is compared as a whole.
            is_named = member == learner if learner else member.name == name
            if is_named:
                with context.outbox.carrying_out(removal):
                    etcd.remove(member, _LEAVE_WITHIN)
        return f"{name} is removed from etcd. etcd: {etcd_members.fault_tolerance(etcd.list())}"
