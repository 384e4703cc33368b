"""These handlers answer the partner's reports, and the command line's requests about the pair.

A request only writes the pair's *record*, which is the setting `pair` in the DCS. The agents' cycles then carry out the
change of roles, as `pgctl.pair.rules.protocol` describes. Each change of roles begins a new *term*. The agent's *contact*
has the last reports of both clusters, and the *link* between the two is derived from the contact.
"""

import logging
from typing import Any

from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.handlers import ChangeRequest
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Applied
from pgctl.ha.failover import superseded
from pgctl.ha.types.view import View
from pgctl.model.reports import partner
from pgctl.model.reports.partner import Report
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings import pair_setting
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.pair import networks, readiness
from pgctl.pair.agent import last_check, link
from pgctl.pair.operations import Admit, NewTerm, Promote, Switch
from pgctl.pair.rules import following, protocol, reports
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.operation import Document

log = logging.getLogger(__name__)

_TRIALS_WITHIN = 3.0
_STORE_WITHIN = Seconds(5.0)


def require_partner(change: ChangeRequest[Report]) -> None:
    """Refuses a report that does not belong to this cluster's pair."""
    report = change.body
    pair = change.snapshot.view.settings.pair
    if pair is None or pair.id != report.pair_id:
        raise Refused(409, f"{change.snapshot.scope} is not paired with {report.cluster}")


def answer_report(services: SharedServices, command: Command[Report]) -> Report:
    """Records the other member's report, and answers with this member's."""
    view = services.published_state.last_view
    report = command.body
    pair = view.settings.pair
    if pair is None or pair.id != report.pair_id:
        raise RequestRefused("the pair has ended")
    last_own_report = reports.own_report(view, pair, services.published_state.read().scope)
    link.record_report(services, pair, last_own_report, report)
    obstacle = last_check.own_obstacle(services, pair) if report.asks_for_check else None
    own_report = link.build_current_report(services, view, pair)
    own_report = own_report._replace(obstacle=obstacle or own_report.obstacle)
    link.change_contact(services, pair, lambda contact: contact._replace(own=own_report))
    link.store_repositories(services, view, report)
    return own_report


def admit(services: SharedServices, command: Command[Admit]) -> Report:
    """Makes a new cluster the partner of this one, and answers with the report and settings that it needs to follow.

    A repeated request for the same pair changes nothing, and is answered again.
    """
    cluster = services.store.read(budget=_STORE_WITHIN)
    requested_pair = command.body.pair
    pair = cluster.settings.pair
    if pair is None or pair.id != requested_pair.id:
        _require_admissible(cluster, requested_pair)
        pair = Pair(requested_pair.id, requested_pair.partner, first=True, members=requested_pair.members)
        cluster = cluster._replace(config=_config_admitting_both_sites(services, cluster, command))
        _store_pair(services, cluster, pair, command)
    report = reports.own_report(services.published_state.last_view, pair, cluster.scope)
    return report._replace(settings=cluster.config)


def _require_admissible(cluster: Cluster, requested_pair: Pair) -> None:
    """Raises RequestRefused if this cluster can take no new partner, or shares its name or a member's with that one."""
    if (why := readiness.why_no_new_partner(cluster)) is not None:
        raise RequestRefused(why)
    if requested_pair.partner == cluster.scope:
        raise RequestRefused(f"the primary cluster is called {cluster.scope} too", hint="Name this one with --cluster.")
    own_names = (member.name for member in membership.with_silent(cluster))
    if shared_names := readiness.common_names(requested_pair.members, own_names):
        raise RequestRefused(f"{cluster.scope} has a member {shared_names[0]} too", hint="Name this one with --name.")


def _config_admitting_both_sites(services: SharedServices, cluster: Cluster, command: Command[Admit]) -> Document | None:
    """Returns `/config` with pg_hba.conf lines for the networks of both sites, or unchanged if one is not known."""
    partner_network = command.body.network
    host_and_port = addresses.host_port(services.published_state.last_view.host.conn_url)
    if not partner_network or host_and_port is None or cluster.config is None:
        return cluster.config
    own_host, _port = host_and_port
    try:
        return networks.with_hba_lines_for(cluster.config, (networks.local_network(own_host), partner_network))
    except ValueError as error:
        raise RequestRefused(f"the networks of the two sites are not known: {error}") from error


def switch(services: SharedServices, command: Command[Switch]) -> NewTerm:
    """Requests a planned switch, if both clusters are ready for it.

    With `allow_hazard` the results of the trials would be ignored, so the trials are not repeated.
    """
    allow_hazard = command.body.allow_hazard
    statuses = () if allow_hazard else _repeat_trials(services)
    view, cluster, pair = _read_as_leader(services)
    if not pair.is_primary:
        raise RequestRefused(f"{cluster.scope} is the standby cluster")
    contact = services.published_state.contact
    own_report = link.build_current_report(services, view, pair)
    current_link = partner.link_of(contact._replace(own=own_report), services.clock.now())
    link_with_findings = None if current_link is None else readiness.with_fresh_findings(current_link, statuses)
    if (why := readiness.switch_obstacle(pair, link_with_findings, allow_hazard=allow_hazard)) is not None:
        raise RequestRefused(why)
    _store_pair(services, cluster, protocol.with_switch_request(pair, view.me), command)
    return NewTerm(pair.term.number + 1, pair.requests + 1)


def _repeat_trials(services: SharedServices) -> tuple[PeerStatus, ...]:
    """Has both leaders repeat their trials, which test what a promotion needs, and returns their statuses."""
    current_link = partner.link_of(services.published_state.contact, services.clock.now())
    if current_link is None or readiness.is_broken(current_link):
        return ()
    path = schema.with_trials(_TRIALS_WITHIN)
    return services.client.status(readiness.leaders(current_link), budget=Seconds(_TRIALS_WITHIN + 1), path=path)


def promote(services: SharedServices, command: Command[Promote]) -> NewTerm:
    """Promotes this cluster without its partner's consent."""
    view, cluster, pair = _read_as_leader(services, any_member_in_pause=True)
    # A request to declare the partner lost must not become a promotion that stops the partner, nor the other way round.
    is_about_to_step_down = pair.is_primary and superseded.is_superseded(view)
    if command.body.term is not None and (command.body.term != pair.term.number or is_about_to_step_down):
        raise RequestRefused("the roles of the clusters have changed meanwhile", hint="`pgctl status` shows them.")
    new_pair = protocol.with_emergency_promotion(view, pair)
    # A new term means a real promotion. With the same term, a primary cluster only declares its partner lost.
    if new_pair.term != pair.term:
        if cluster.settings.pause:
            raise RequestRefused(f"{cluster.scope} is in maintenance mode", hint="Use `pgctl resume` first.")
        if not view.server.queried:
            raise RequestRefused(f"the server of {view.me} does not run", hint="`pgctl explain` says why.")
    if new_pair != pair:
        _store_pair(services, cluster, new_pair, command)
    log.warning("an operator lets this cluster accept writes without %s  by=%s", pair.partner, command.requested_by)
    # The operator's request counts as evidence that this is the primary cluster, so the server may open for writes.
    link.change_contact(services, pair, lambda contact: contact._replace(vouched_at=services.clock.now()))
    services.wakeup.set()
    return NewTerm(new_pair.term.number)


def withdraw(services: SharedServices, command: Command[None]) -> NewTerm:
    """Makes this a standby cluster again, after an emergency promotion that its partner has not confirmed."""
    view, cluster, pair = _read_as_leader(services, any_member_in_pause=True)
    new_pair = protocol.with_promotion_withdrawn(view, cluster, pair)
    if new_pair is None:
        hint = f"Use `pgctl switchover --to-cluster {pair.partner}`."
        raise RequestRefused(f"{cluster.scope} has no promotion that {pair.partner} has yet to learn of", hint=hint)
    _store_pair(services, cluster, new_pair, command)
    log.warning("an operator has withdrawn the promotion of this cluster  by=%s", command.requested_by)
    return NewTerm(new_pair.term.number)


def _read_as_leader(services: SharedServices, *, any_member_in_pause: bool = False) -> tuple[View, Cluster, Pair]:
    """Returns the last view, and the cluster and pair as the DCS has them now.

    Raises RequestRefused unless the cluster has a partner, and this member is its leader. In maintenance mode there may be
    no leader, so `any_member_in_pause` lets any member act then.
    """
    view = services.published_state.last_view
    cluster = services.store.read(budget=_STORE_WITHIN)
    pair = cluster.settings.pair
    if pair is None:
        raise RequestRefused(f"{cluster.scope} has no partner")
    if cluster.leader_name != view.me and not (any_member_in_pause and cluster.settings.pause):
        raise RequestRefused(f"{view.me} is not the leader of {cluster.scope}", hint="Try again.")
    return view, cluster, pair


def _store_pair(services: SharedServices, cluster: Cluster, pair: Pair, command: Command[Any]) -> None:
    """Writes the pair's record into `/config`, and wakes the loop. Raises RequestRefused unless the write was applied."""
    if cluster.config is None:
        raise RequestRefused(f"the DCS has no settings of {cluster.scope}", hint="Try again once its leader has run.")
    document = {**cluster.config, "pair": pair_setting.to_mapping(pair)}
    if not pair.is_primary:
        document.setdefault("standby_cluster", following.leader_section(pair))
    write_outcome = services.store.change_config(
        cluster, document, Change.PROTOCOL, budget=_STORE_WITHIN, by=command.requested_by
    )
    if not isinstance(write_outcome, Applied):
        raise RequestRefused("the settings were changed at this moment", hint="Try again.")
    log.info("stored the record of the pair  term=%d step=%s by=%s", pair.term.number, pair.step, command.requested_by)
    services.wakeup.set()
