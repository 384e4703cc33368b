"""`pgctl setup --standby-of` on a member of a standby cluster, as after `pgctl unpair`. Its hosts keep their data."""

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.dcs.store import Applied
from pgctl.model.members.member import Member, MemberName
from pgctl.model.settings import pair_setting
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.pair_setting import Address, Pair, Step
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.pair import networks, operations, readiness
from pgctl.pair.cli import roles
from pgctl.pair.operations import Admit
from pgctl.primitives.errors import OutcomeUnknown, PeerError, RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.setup import ca, contact, host
from pgctl.setup.admission import Request
from pgctl.setup.cli import first_host, hosts

_STREAMS_WITHIN = 60.0
"""Seconds without a stream in which the standby leader must replay some WAL, as from the backup repository."""
_POLL_INTERVAL = Seconds(0.5)
_ANEW = "Run `pgctl leave` on each host of this cluster, and create it again."
_NEW_TOKEN = "Run `pgctl unpair` and `pgctl token new --standby-cluster` there, and the new line here."


def pair_id(token: tuple[str, str]) -> str:
    """Returns the id of the pair that this token makes, by which a second run finds it again."""
    return ca.digest(token[1])[:16]


def run(context: CommandContext, source: str, token: tuple[str, str]) -> None:
    """Pairs this host's cluster with that of `source`, unless the token has done so. Raises PgctlError unless it streams."""
    cluster = context.read_cluster(event_history=False)
    pair = cluster.settings.pair
    if pair is None or pair.id != pair_id(token):
        _check_standby(cluster)
        pair = _ask_for_pair(context, cluster, source, token)
        _store(context, pair)
    _await_stream(context, pair)
    context.print_message(f"{cluster.scope} is paired with {pair.partner}, and receives its WAL.")


def _check_standby(cluster: Cluster) -> None:
    pair = cluster.settings.pair
    if cluster.settings.standby_cluster is None or (pair is not None and (pair.is_primary or pair.step is not Step.SETTLED)):
        raise RequestRefused(f"{cluster.scope} is not a standby cluster, and may have commits of its own", hint=_ANEW)


def member_at(source: str) -> Member:
    """Returns the member whose address the user has typed. The token, and no name, says which cluster is meant."""
    return Member(MemberName(source), api_url=f"https://{addresses.join(*contact.rest_address(source))}{schema.STATUS}")


def _ask_for_pair(context: CommandContext, cluster: Cluster, source: str, token: tuple[str, str]) -> Pair:
    """Has the primary cluster store its half of the pair, and returns the half for this one."""
    contact.find_ca(source, token[0])
    other = member_at(source)
    (status,) = member_operations.ask_status(context, [other])
    if not status.identifier:
        hint = f"Its server must run. If its passwords or its CA have changed, the data here cannot be kept. {_ANEW}"
        raise PeerError(f"{source} does not say which data it has", detail=status.problem, hint=hint)
    if status.identifier != cluster.known_identifier:
        raise RequestRefused(f"{cluster.scope} is no copy of the data on {source}, as after a major upgrade", hint=_ANEW)

    own = first_host.read_member(host.required_text(hosts.LAYOUT.configuration))
    _use_token(context, source, token[1], own.name, own.address)
    members = {str(each.name): Address(each.api_url or "", each.conn_url or "") for each in membership.with_silent(cluster)}
    asked = Pair(pair_id(token), cluster.scope, members=members)
    primary = roles.request(context, other, operations.ADMIT, Admit(asked, networks.of_address(own.address)))
    return Pair(primary.pair_id, primary.cluster, leader=primary.leader, members=primary.members, proxy=primary.proxy)


def _use_token(context: CommandContext, source: str, secret: str, name: str, address: str) -> None:
    """Presents it with a new key, so that a used token is refused. Agents remember the terms of the pair that it made."""
    request = Request(secret, name, address, ca.new_request(name)[1], context.clock.wall(), other_cluster=True)
    contact.request_admission(source, request, hosts.LAYOUT.ca_certificate, context.clock)


def _store(context: CommandContext, pair: Pair) -> None:
    """Writes the record. The leader's next cycle follows the partner, and takes its settings."""
    cluster = context.read_cluster(event_history=False)
    _check_standby(cluster)
    if former := cluster.settings.pair:
        pair = pair._replace(abandoned_timeline=former.abandoned_timeline)
    document = {**(cluster.config or {}), "pair": pair_setting.to_mapping(pair)}
    written = context.store(cluster.scope).change_config(cluster, document, Change.PROTOCOL, budget=context.budget())
    if not isinstance(written, Applied):
        raise RequestRefused(f"the settings were changed at this moment, so only {pair.partner} is paired", hint=_NEW_TOKEN)


def _await_stream(context: CommandContext, pair: Pair) -> None:
    deadline = context.deadline(_STREAMS_WITHIN)
    replayed = 0
    while context.clock.now() < deadline:
        link = roles.read_link(context, context.read_cluster(event_history=False), pair)
        if link is not None and readiness.is_broken(link):
            hint = f"Check the network between the sites, or make a new pair. {_NEW_TOKEN}"
            raise PeerError(f"{pair.partner} does not confirm the pair", detail=link.failure, hint=hint)
        if link is not None and link.partner is not None and not link.failure and link.own.streams:
            return
        if link is not None and link.own.replayed > replayed:
            replayed = link.own.replayed
            deadline = context.deadline(_STREAMS_WITHIN)
        context.print_status(f"waiting for the WAL of {pair.partner}")
        context.clock.sleep(_POLL_INTERVAL)
    raise OutcomeUnknown(
        f"the clusters are paired, but no WAL arrives from {pair.partner}", hint="`pgctl explain` says why."
    )
