"""This module pairs an existing standby cluster again, as after `pgctl unpair`. Its hosts keep their data.

`pgctl setup --standby-of` does that on a host that is a member already. `source` is a host of the primary cluster. The
`token` was made there, and consists of the fingerprint of its CA and a secret.
"""

from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.procedure import Detail, Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.dcs.store import Applied
from pgctl.model.members.member import Member, MemberName
from pgctl.model.settings import pair_setting
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.pair import networks, operations, readiness
from pgctl.pair.cli import roles
from pgctl.pair.operations import Admit
from pgctl.pair.rules import reports
from pgctl.primitives.errors import OutcomeUnknown, PeerError, RequestRefused
from pgctl.rest import schema
from pgctl.setup.certificates import ca
from pgctl.setup.certificates.admission import Request
from pgctl.setup.cli import first_host, hosts
from pgctl.setup.membership import contact
from pgctl.setup.system import host

_STREAMS_WITHIN = 60.0
"""Seconds without a stream in which the standby leader must replay some WAL, as from the backup repository."""
_RECREATE_HINT = "Run `pgctl leave` on each host of this cluster, and create it again."
_NEW_TOKEN_HINT = "Run `pgctl unpair` and `pgctl token new --standby-cluster` there, and the new line here."


def pair_id(token: tuple[str, str]) -> str:
    """Returns the pair's id. It is derived from the token, so that a second run with that token finds the same pair."""
    _fingerprint, secret = token
    return ca.digest(secret)[:16]


def run(context: CommandContext, source: str, token: tuple[str, str]) -> None:
    """Pairs this host's cluster with that of `source`, unless an earlier run with this token has done so.

    Raises PgctlError unless the cluster streams from its partner afterwards.
    """
    cluster = context.read_cluster(event_history=False)
    pair = cluster.settings.pair
    if pair is None or pair.id != pair_id(token):
        _require_standby_cluster(cluster)
        pair = _ask_for_pair(context, cluster, source, token)
        _store_pair(context, pair)
    _await_stream(context, cluster, pair)
    context.print_message(f"{cluster.scope} is paired with {pair.partner}, and receives its WAL.")


def _require_standby_cluster(cluster: Cluster) -> None:
    pair = cluster.settings.pair
    is_primary_or_changing = pair is not None and (pair.is_primary or pair.step is not Step.SETTLED)
    if cluster.settings.standby_cluster is None or is_primary_or_changing:
        raise RequestRefused(
            f"{cluster.scope} is not a standby cluster, and may have commits of its own", hint=_RECREATE_HINT
        )


def member_at(source: str) -> Member:
    """Returns a member for the address that the user has typed. It names no cluster, because the token identifies that."""
    return Member(MemberName(source), api_url=f"https://{addresses.join(*contact.rest_address(source))}{schema.STATUS}")


def _ask_for_pair(context: CommandContext, cluster: Cluster, source: str, token: tuple[str, str]) -> Pair:
    """Has the primary cluster store its record of the pair, and returns the record that this cluster is to store."""
    fingerprint, secret = token
    contact.find_ca(source, fingerprint)
    source_member = member_at(source)
    _require_same_data(context, cluster, source_member, source)
    own_member = first_host.read_member(host.required_text(hosts.LAYOUT.configuration))
    _use_token(context, source, secret, own_member.name, own_member.address)
    requested_pair = Pair(pair_id(token), partner=cluster.scope, members=reports.member_addresses(cluster))
    request = Admit(requested_pair, networks.local_network(own_member.address))
    primary_report = roles.request(context, source_member, operations.ADMIT, request)
    return Pair(
        primary_report.pair_id,
        primary_report.cluster,
        leader=primary_report.leader,
        members=primary_report.members,
        proxy=primary_report.proxy,
    )


def _require_same_data(context: CommandContext, cluster: Cluster, source_member: Member, source: str) -> None:
    """Raises PgctlError unless the source reports the same system identifier as this cluster has."""
    (status,) = member_operations.ask_status(context, [source_member])
    if not status.identifier:
        hint = (
            f"Its server must run. If its passwords or its CA have changed, the data here cannot be kept. {_RECREATE_HINT}"
        )
        raise PeerError(f"{source} does not say which data it has", detail=status.problem, hint=hint)
    if status.identifier != cluster.known_identifier:
        raise RequestRefused(
            f"{cluster.scope} is no copy of the data on {source}, as after a major upgrade", hint=_RECREATE_HINT
        )


def _use_token(context: CommandContext, source: str, secret: str, name: str, address: str) -> None:
    """Presents the token with a new private key, so that the source refuses a token that was used before.

    A used token would give the id of an earlier pair, whose terms the agents still remember.
    """
    _private_key, signing_request = ca.new_request(name)
    request = Request(secret, name, address, signing_request, context.clock.wall(), other_cluster=True)
    contact.request_admission(source, request, hosts.LAYOUT.ca_certificate, context.clock, hosts.outlet(context))


def _store_pair(context: CommandContext, pair: Pair) -> None:
    """Writes the pair's record into `/config`. In its next cycle the leader follows the partner, and copies its settings."""
    cluster = context.read_cluster(event_history=False)
    _require_standby_cluster(cluster)
    if former_pair := cluster.settings.pair:
        pair = pair._replace(abandoned_timeline=former_pair.abandoned_timeline)
    document = {**(cluster.config or {}), "pair": pair_setting.to_mapping(pair)}
    write_outcome = context.store(cluster.scope).change_config(cluster, document, Change.PROTOCOL, budget=context.budget())
    if not isinstance(write_outcome, Applied):
        raise RequestRefused(
            f"the settings were changed at this moment, so only {pair.partner} is paired", hint=_NEW_TOKEN_HINT
        )


def _await_stream(context: CommandContext, cluster: Cluster, pair: Pair) -> None:
    """Waits until the leader streams from the partner, for as long as its replay advances. Raises PgctlError otherwise."""

    def condition(seen: Observation) -> Wait | TimeUp | None:
        link = readiness.link_from_statuses(seen.reading.answers, pair, seen.keys.leader_name)
        if link is not None and readiness.is_broken(link):
            hint = f"Check the network between the sites, or make a new pair. {_NEW_TOKEN_HINT}"
            raise PeerError(f"{pair.partner} does not confirm the pair", detail=link.failure, hint=hint)
        if link is not None and link.partner is not None and not link.failure and link.own.streams:
            return None
        # The further the replay has come, the shorter is the distance to a goal that is not known.
        distances = {} if link is None else {link.own.member: -link.own.replayed}
        return seen.wait("stream", f"no WAL arrives from {pair.partner}", _STREAMS_WITHIN, distances=distances)

    if (time_up := Runner(context, cluster).wait(condition, Detail.VERDICT)) is not None:
        raise OutcomeUnknown(f"the clusters are paired, but {time_up.reason}", hint="`pgctl explain` says why.")
