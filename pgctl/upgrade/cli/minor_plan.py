"""Reads what is installed and what runs, and proposes a minor upgrade: restarts of servers, agents and etcd.

A release may also change the proxies in ways that clients notice. The user is asked for those separately, and the restarts
do not depend on that answer.
"""

from typing import NamedTuple

from pgctl.cli.context import CommandContext
from pgctl.cli.operations.restart.restart_turn import RestartOptions
from pgctl.cli.output import prompt
from pgctl.cli.procedures import long_transactions, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import RequestRefused, UsageError
from pgctl.setup.proxy import behaviours
from pgctl.setup.proxy.behaviours import Behaviour
from pgctl.upgrade.cli import agents, etcd, hosts, minor, proxies
from pgctl.upgrade.cli.minor import InstalledSoftware

_PROXY_QUESTION = "Change the proxies?"


class Work(NamedTuple):
    """What a minor upgrade is to do, and the reading on which that rests."""

    cluster: Cluster
    installed: InstalledSoftware
    members: tuple[str, ...]
    etcd_hosts: tuple[str, ...]
    proxy_changes: tuple[Behaviour, ...]
    has_work: bool


class MinorUpgrade:
    """Has the two functions that `consent.obtain` needs. It remembers a "no" to the changes of the proxies."""

    def __init__(self, context: CommandContext, scope: str, *, dry_run: bool) -> None:
        self._context = context
        self._scope = scope
        self._dry_run = dry_run
        self._has_reported = False
        self._may_change_proxies = True
        self._proxy_lines: tuple[str, ...] = ()

    def propose(self) -> Proposal[Work]:
        """Returns what is to be done. Raises RequestRefused for a blocker, except in a dry run."""
        context = self._context
        cluster = context.read_cluster(self._scope)
        installed = minor.read_installed(context, cluster)
        plan = _plan_restarts(context, cluster, installed)
        etcd_hosts = etcd.read(context, cluster)
        etcd_names = etcd.hosts_to_restart(etcd_hosts)
        plan = plan._replace(blockers=(*plan.blockers, *etcd.blockers(etcd_hosts)))
        proxy_changes = tuple(behaviours.pending(cluster.settings)) if self._may_change_proxies else ()
        has_restarts = not minor.is_done(installed) or bool(etcd_names)
        work = Work(cluster, installed, plan.names, etcd_names, proxy_changes, has_restarts or bool(proxy_changes))
        if not self._has_reported:
            self._has_reported = True
            _report(context, work, etcd_hosts)
        if plan.blockers and not self._dry_run:
            hint = "All members must be healthy: `pgctl doctor`."
            raise RequestRefused("nothing was restarted", detail="; ".join(plan.blockers), hint=hint)
        answers = member_operations.ask_status(context, plan.members)
        restarts = minor.forecast_upgrade(cluster, plan, installed, answers)
        restarts = long_transactions.add(context, restarts, plan.members, {answer.name: answer for answer in answers})
        proxy_lines = proxies.describe_changes(proxy_changes)
        self._proxy_lines = proxy_lines
        other_changes = (*map(etcd.restart_title, etcd_names), *((proxies.CHANGE,) if proxy_changes else ()))
        proxy_question = _PROXY_QUESTION if proxy_changes else ""
        announcement = restarts._replace(
            steps=(*restarts.steps, *etcd.describe_steps(etcd_hosts), *(proxy_lines if self._dry_run else ())),
            question=f"Upgrade {cluster.scope}?" if has_restarts else proxy_question,
            warnings=(*restarts.warnings, *(() if self._dry_run else proxy_lines)),  # --force does not hide warnings
            costs=(*restarts.costs, *map(Cost, other_changes)),
            changes=(*_restart_titles(work), *other_changes),
            if_unfinished=f"`pgctl upgrade {cluster.scope}` does what is left.",
        )
        return Proposal(announcement, work)

    def ask(self, context: CommandContext, announcement: Announcement) -> None:
        """Asks for the restarts, and then for the changes of the proxies. Only the first answer can end the command."""
        if announcement.question != _PROXY_QUESTION:
            context.print_message(*announcement.lines)
            context.warn(*(warning for warning in announcement.warnings if warning not in self._proxy_lines))
            prompt.confirm(announcement.question)
        if not self._proxy_lines:
            return
        context.print_message("This release has changes to the proxies that clients can notice:")
        context.warn(*self._proxy_lines)
        try:
            prompt.confirm(_PROXY_QUESTION)
        except (prompt.Declined, UsageError):
            self._may_change_proxies = False
            context.print_message(
                "The proxies stay as they are, and `pgctl upgrade` will ask again. "
                "To decide on one change, run `pgctl edit-config -s NAME=on`, or `NAME=off`."
            )


def _plan_restarts(context: CommandContext, cluster: Cluster, installed: InstalledSoftware) -> minor.Plan:
    """Plans the members' restarts. An output plugin that the installed binaries would reject is a blocker too."""
    if minor.is_done(installed):  # no member restarts, so what would block a restart does not matter
        return minor.Plan(members=(), blockers=())
    plan = minor.make_plan(member_operations.read_picture(context, cluster), installed)
    for finding in hosts.rejected_plugins(cluster.scope, installed.hosts):
        plan = plan._replace(blockers=(*plan.blockers, f"{finding.problem}, and {finding.evidence}: `{finding.remedy}`"))
    return plan


def _restart_titles(work: Work) -> list[str]:
    """Returns the titles of the members' restarts, in their order. The leader's server restarts before its agent can."""
    titles = []
    for name in work.members:
        if name in work.installed.outdated_servers or name == work.cluster.leader_name:
            titles.append(RestartOptions().title(work.cluster.scope, name))
        if name in agents.restartable(work.installed.agents):
            titles.append(agents.restart_title(name))
    return titles


def _report(context: CommandContext, work: Work, etcd_hosts: etcd.Hosts) -> None:
    """Prints what is installed and what runs."""
    context.print_message(*minor.describe(work.cluster, work.installed), *etcd.describe(etcd_hosts))
    context.print_message(*proxies.describe_pooler_users(context, work.cluster))
    outdated_proxies = proxies.describe_outdated(context, work.cluster)
    context.warn(*outdated_proxies)
    if not work.has_work:
        summary = "Only the proxies are left" if outdated_proxies else "Nothing to do"
        context.print_message(f"{summary}: every server runs what is installed.")
