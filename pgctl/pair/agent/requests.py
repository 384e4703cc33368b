"""Answers the partner's reports, and the requests of the commands. A request writes the record, and cycles do the rest."""

import logging
from typing import Any

from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.handlers import ChangeRequest
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Applied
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
from pgctl.pair.agent import link
from pgctl.pair.operations import Admit, NewTerm, Switch
from pgctl.pair.rules import following, protocol, reports
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.operation import Document

log = logging.getLogger(__name__)

_TRIALS_WITHIN = 3.0
_STORE_WITHIN = Seconds(5.0)


def require_partner(change: ChangeRequest[Report]) -> None:
    report = change.body
    pair = change.snapshot.view.settings.pair
    if pair is None or pair.id != report.pair_id:
        raise Refused(409, f"{change.snapshot.scope} is not paired with {report.cluster}")


def answer_report(services: SharedServices, command: Command[Report]) -> Report:
    """Notes the other member's report, and answers with this one's."""
    view = services.published_state.last_view
    report = command.body
    pair = view.settings.pair
    if pair is None or pair.id != report.pair_id:
        raise RequestRefused("the pair has ended")
    link.hear(services, pair, reports.own_report(view, pair, services.published_state.read().scope), report)
    own = link.report_now(services, view, pair)
    link.change_contact(services, pair, lambda contact: contact._replace(own=own))
    link.note_repositories(services, view, report)
    return own


def admit(services: SharedServices, command: Command[Admit]) -> Report:
    """Makes a new cluster the partner of this one, and answers with what it needs to follow. It may ask again."""
    cluster = services.store.read(budget=_STORE_WITHIN)
    asked = command.body.pair
    pair = cluster.settings.pair
    if pair is None or pair.id != asked.id:
        if (why := readiness.why_no_new_partner(cluster)) is not None:
            raise RequestRefused(why)
        if asked.partner == cluster.scope:
            raise RequestRefused(f"the primary cluster is called {cluster.scope} too", hint="Name this one with --cluster.")
        if same := readiness.common_names(asked.members, (member.name for member in membership.with_silent(cluster))):
            raise RequestRefused(f"{cluster.scope} has a member {same[0]} too", hint="Name this one with --name.")
        pair = Pair(asked.id, asked.partner, first=True, members=asked.members)
        cluster = cluster._replace(config=_admitting_both_sites(services, cluster, command))
        _store(services, cluster, pair, command)
    report = reports.own_report(services.published_state.last_view, pair, cluster.scope)
    return report._replace(settings=cluster.config)


def _admitting_both_sites(services: SharedServices, cluster: Cluster, command: Command[Admit]) -> Document | None:
    theirs = command.body.network
    place = addresses.host_port(services.published_state.last_view.host.conn_url)
    if not theirs or place is None or cluster.config is None:
        return cluster.config
    try:
        return networks.admitting(cluster.config, (networks.of_address(place[0]), theirs))
    except ValueError as error:
        raise RequestRefused(f"the networks of the two sites are not known: {error}") from error


def switch(services: SharedServices, command: Command[Switch]) -> NewTerm:
    """Requests a planned switch, if both clusters are ready for it."""
    allow_hazard = command.body.allow_hazard
    answers = () if allow_hazard else _repeat_trials(services)
    view, cluster, pair = _as_leader(services)
    if not pair.is_primary:
        raise RequestRefused(f"{cluster.scope} is the standby cluster")
    contact = services.published_state.contact
    own = link.report_now(services, view, pair)
    seen = partner.link_of(contact._replace(own=own), services.clock.now())
    tried = None if seen is None else readiness.with_trials(seen, answers)
    if (why := readiness.switch_obstacle(pair, tried, allow_hazard=allow_hazard)) is not None:
        raise RequestRefused(why)
    _store(services, cluster, protocol.requested_switch(pair, view.me), command)
    return NewTerm(pair.term.number + 1, pair.requests + 1)


def _repeat_trials(services: SharedServices) -> tuple[PeerStatus, ...]:
    """Has both leaders try again what a change of primary needs, and returns their answers."""
    seen = partner.link_of(services.published_state.contact, services.clock.now())
    if seen is None or readiness.is_broken(seen):
        return ()
    path = schema.with_trials(_TRIALS_WITHIN)
    return services.client.status(readiness.leaders(seen), budget=Seconds(_TRIALS_WITHIN + 1), path=path)


def promote(services: SharedServices, command: Command[None]) -> NewTerm:
    """Promotes this cluster without its partner's consent."""
    view, cluster, pair = _as_leader(services, in_pause=True)
    promoted = protocol.forced(view, pair)
    if promoted.term != pair.term:
        if cluster.settings.pause:
            raise RequestRefused(f"{cluster.scope} is in maintenance mode", hint="Use `pgctl resume` first.")
        if not view.server.queried:
            raise RequestRefused(f"the server of {view.me} does not run", hint="`pgctl explain` says why.")
    if promoted != pair:
        _store(services, cluster, promoted, command)
    log.warning("an operator lets this cluster accept writes without %s  by=%s", pair.partner, command.requested_by)
    link.change_contact(services, pair, lambda contact: contact._replace(vouched_at=services.clock.now()))
    services.wakeup.set()
    return NewTerm(promoted.term.number)


def withdraw(services: SharedServices, command: Command[None]) -> NewTerm:
    """Makes this a standby cluster again, after an emergency promotion that its partner has not confirmed."""
    view, cluster, pair = _as_leader(services, in_pause=True)
    record = protocol.withdrawn(view, cluster, pair)
    if record is None:
        hint = f"Use `pgctl switchover --to-cluster {pair.partner}`."
        raise RequestRefused(f"{cluster.scope} has no promotion that {pair.partner} has yet to learn of", hint=hint)
    _store(services, cluster, record, command)
    log.warning("an operator has withdrawn the promotion of this cluster  by=%s", command.requested_by)
    return NewTerm(record.term.number)


def _as_leader(services: SharedServices, *, in_pause: bool = False) -> tuple[View, Cluster, Pair]:
    """Reads the DCS. In maintenance mode there may be no leader, and then any member will do `in_pause`."""
    view = services.published_state.last_view
    cluster = services.store.read(budget=_STORE_WITHIN)
    pair = cluster.settings.pair
    if pair is None:
        raise RequestRefused(f"{cluster.scope} has no partner")
    if cluster.leader_name != view.me and not (in_pause and cluster.settings.pause):
        raise RequestRefused(f"{view.me} is not the leader of {cluster.scope}", hint="Try again.")
    return view, cluster, pair


def _store(services: SharedServices, cluster: Cluster, pair: Pair, command: Command[Any]) -> None:
    if cluster.config is None:
        raise RequestRefused(f"the DCS has no settings of {cluster.scope}", hint="Try again once its leader has run.")
    document = {**cluster.config, "pair": pair_setting.to_mapping(pair)}
    if not pair.is_primary:
        document.setdefault("standby_cluster", following.leader_section(pair))
    written = services.store.change_config(cluster, document, Change.PROTOCOL, budget=_STORE_WITHIN, by=command.requested_by)
    if not isinstance(written, Applied):
        raise RequestRefused("the settings were changed at this moment", hint="Try again.")
    log.info("stored the record of the pair  term=%d step=%s by=%s", pair.term.number, pair.step, command.requested_by)
    services.wakeup.set()
