"""Tests the result of `setup`, `join` and similar commands, so that exit status 0 means that it was seen to work."""

from pgctl.cli import session
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import outcome
from pgctl.cli.procedures.procedure import Detail, Observation, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.config import build, load, secret_files
from pgctl.config.reader import Reader
from pgctl.model.failover import sync_eligibility
from pgctl.model.members.member import State
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import show_list
from pgctl.setup.cli import hosts, proxy_faults, proxy_members
from pgctl.setup.files.configuration import Member

_WORKS_WITHIN = 30.0
_ADDRESS_TAKEN_WITHIN = 5.0
"""Seconds within which a keepalived that receives no VRRP packets from the others takes the virtual address."""
_FIREWALL_HINT = "`pgctl setup --proxy --dry-run` on each host prints the rules that its firewall lacks."


def confirm(context: CommandContext, before: Cluster, *started: str) -> bool:
    """Waits until the cluster serves clients, and returns False if the time runs out.

    `before` is the cluster as the command read it earlier, and `started` names the members that it has started. If commits
    need a synchronous standby that has yet to join, this only warns.
    """
    if before.settings.synchronous_mode_strict and before.synchronous and not _has_standby_for_commits(context, before):
        context.warn("synchronous_mode_strict is on, so commits wait until there is a synchronous standby")
        return True
    return outcome.confirm(context, before, started)


def _has_standby_for_commits(context: CommandContext, before: Cluster) -> bool:
    """Returns whether a standby could confirm commits. One that `pgctl recover` has restored does not count."""
    cluster = context.read_cluster(before.scope, event_history=False)
    standbys = (member for member in cluster.members if member.name != cluster.leader_name)
    return any(member.state != State.RESTORED and sync_eligibility.may_confirm(cluster, member) for member in standbys)


def check_primary(context: CommandContext, member: Member) -> None:
    """Raises PgctlError unless the agent's superuser can log in to this host's server, and that server is a primary."""

    def attempt() -> None:
        login = session.agent_login(context, "postgres")
        failure = "it is in recovery"
        for address in (member.address, "localhost"):  # until its restart, an adopted server listens where it did
            try:
                with session.Session.open_internal(address, member.port, login, "postgres") as connection:
                    is_in_recovery = connection.run("select pg_is_in_recovery()", context.budget(_WORKS_WITHIN)).rows[0][0]
                    if not is_in_recovery:
                        return
            except session.SqlError as error:
                failure = error.message
        hint = f"`pgctl doctor` says more. {hosts.CONTINUE}"
        raise PgctlError("the server runs, but its agent cannot use it", detail=failure, hint=hint)

    hosts.retry(context, attempt, _WORKS_WITHIN)


def check_proxies(context: CommandContext, name: str) -> None:
    """Raises PgctlError unless the cluster's proxies, if it has any, lead a client on this host to the primary."""
    proxy = context.read_cluster(event_history=False).settings.proxy
    if proxy is None or name not in proxy.hosts:
        return
    document, _, _ = load.ctl_document(hosts.LAYOUT.configuration)
    section = secret_files.read_section("postgresql", Reader(document).section("postgresql"))
    postgres = build.postgres(Reader({"postgresql": section}), home="")

    def attempt() -> None:
        if proxy.virtual_address and len(proxy.hosts) > 1:  # a single host cannot compete for the address
            _check_one_holder(context, proxy)
        faults = proxy_faults.probe_connections(postgres, context.read_cluster(event_history=False), name)
        if (fault := next(faults, None)) is not None:
            hint = f"To see why: {fault.remedy}. {_FIREWALL_HINT}"
            raise PgctlError(f"the proxies are set up, but {fault.problem}", detail=fault.evidence, hint=hint)

    context.print_status("trying the proxies")
    hosts.retry(context, attempt, _WORKS_WITHIN)


def _check_one_holder(context: CommandContext, proxy: Proxy) -> None:
    """Watches the virtual address for a few seconds, and raises PgctlError if several hosts hold it at once."""
    cluster = context.read_cluster(event_history=False)

    def condition(seen: Observation) -> Wait | None:
        if len(holders := proxy_members.find_address_holders(context, cluster, proxy)) > 1:
            raise PgctlError(
                f"the proxies are set up, but {show_list(holders)} hold {proxy.virtual_address} at once",
                hint=f"Let VRRP (IP protocol 112, by multicast) pass between the hosts. {_FIREWALL_HINT} If the network "
                "drops it, use `pgctl setup --no-virtual-address` and a load balancer.",
            )
        return seen.wait_at_most("address", f"a second host may still take {proxy.virtual_address}", _ADDRESS_TAKEN_WITHIN)

    Runner(context, cluster).wait(condition, Detail.KEYS)
