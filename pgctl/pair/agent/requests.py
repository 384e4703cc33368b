"""Answers the partner's reports, and the requests of the commands. A request writes the record, and cycles do the rest."""

import logging
from collections.abc import Callable, Mapping

from pgctl.agent.shared.command_queue import Command, Refused
from pgctl.agent.shared.handlers import ChangeRequest
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs.store import Applied
from pgctl.ha.types.view import View
from pgctl.model import addresses, health, partner
from pgctl.model.cluster import Cluster
from pgctl.model.config_owners import Change
from pgctl.model.peer_status import PeerStatus
from pgctl.model.values import json_values
from pgctl.model.values import pair as pair_setting
from pgctl.model.values.pair import Pair
from pgctl.pair import networks, readiness
from pgctl.pair.agent import link, remote_primary
from pgctl.pair.rules import following, protocol, reports
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.operation import Document

log = logging.getLogger(__name__)

_TRIALS_WITHIN = 3.0
_STORE_WITHIN = Seconds(5.0)


def validate_report(change: ChangeRequest[Document]) -> None:
    body = change.body
    report = partner.read_report(body)
    pair = change.snapshot.view.settings.pair
    if report is None:
        raise Refused(400, "the body is not the report of a cluster")
    if pair is None or pair.id != report.pair_id:
        raise Refused(409, f"{change.snapshot.scope} is not paired with {report.cluster}")


def answer_report(services: SharedServices, command: Command[Document]) -> Document:
    """Notes the other member's report, and answers with this one's."""
    _require_login(command)
    view = services.published_state.last_view
    report = partner.read_report(command.body)
    pair = view.settings.pair
    if report is None or pair is None or pair.id != report.pair_id:
        raise RequestRefused("the pair has ended")
    link.hear(services, pair, reports.own_report(view, pair, services.published_state.read().scope), report)
    own = link.report_now(services, view, pair)
    link.change_contact(services, pair, lambda contact: contact._replace(own=own))
    link.note_repositories(services, view, report)
    return partner.write_report(own)


def _require_login(command: Command[Document]) -> None:
    """A report can stop the primary, and brings settings that run programs."""
    if not command.may_name_programs:
        raise RequestRefused("the clusters of a pair need restapi.authentication")


def validate_request(change: ChangeRequest[Document]) -> None:
    body = change.body
    if body.get("action") not in tuple(_ACTIONS):
        raise Refused(400, f"action should be one of {', '.join(_ACTIONS)}")


def answer_request(services: SharedServices, command: Command[Document]) -> Document:
    """Raises PgctlError."""
    _require_login(command)
    return _ACTIONS[str(command.body["action"])](services, command)


def _admit(services: SharedServices, command: Command[Document]) -> Document:
    """Makes a new cluster the partner of this one, and answers with what it needs to follow. It may ask again."""
    cluster = services.store.read(budget=_STORE_WITHIN)
    try:
        asked = pair_setting.read(command.body.get("pair"))
    except ValueError as error:
        raise RequestRefused(f"pair {error}") from error
    pair = cluster.settings.pair
    if pair is None or pair.id != asked.id:
        if (why := readiness.why_no_new_partner(cluster)) is not None:
            raise RequestRefused(why)
        if asked.partner == cluster.scope:
            raise RequestRefused(f"the primary cluster is called {cluster.scope} too", hint="Name this one with --cluster.")
        if same := readiness.common_names(asked.members, (member.name for member in health.with_silent(cluster))):
            raise RequestRefused(f"{cluster.scope} has a member {same[0]} too", hint="Name this one with --name.")
        pair = Pair(asked.id, asked.partner, first=True, members=asked.members)
        cluster = cluster._replace(config=_admitting_both_sites(services, cluster, command))
        _store(services, cluster, pair, command)
    report = reports.own_report(services.published_state.last_view, pair, cluster.scope)
    return partner.write_report(report._replace(settings=cluster.config))


def _admitting_both_sites(services: SharedServices, cluster: Cluster, command: Command[Document]) -> Document | None:
    theirs = json_values.text(command.body.get("network"))
    place = addresses.host_port(services.published_state.last_view.host.conn_url)
    if theirs is None or place is None or cluster.config is None:
        return cluster.config
    try:
        return networks.admitting(cluster.config, (networks.of_address(place[0]), theirs))
    except ValueError as error:
        raise RequestRefused(f"the networks of the two sites are not known: {error}") from error


def _switch(services: SharedServices, command: Command[Document]) -> Document:
    """Requests a planned switch, if both clusters are ready for it."""
    allow_hazard = json_values.flag(command.body.get("allow_hazard"))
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
    return {"term": pair.term.number + 1, "requests": pair.requests + 1}


def _repeat_trials(services: SharedServices) -> tuple[PeerStatus, ...]:
    """Has both leaders try again what a change of primary needs, and returns their answers."""
    seen = partner.link_of(services.published_state.contact, services.clock.now())
    if seen is None or readiness.is_broken(seen):
        return ()
    path = schema.with_trials(_TRIALS_WITHIN)
    return services.client.status(readiness.leader_urls(seen), budget=Seconds(_TRIALS_WITHIN + 1), path=path)


def _promote(services: SharedServices, command: Command[Document]) -> Document:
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
    return {"term": promoted.term.number}


def _withdraw(services: SharedServices, command: Command[Document]) -> Document:
    """Makes this a standby cluster again, after an emergency promotion that its partner has not confirmed."""
    view, cluster, pair = _as_leader(services, in_pause=True)
    record = protocol.withdrawn(view, cluster, pair)
    if record is None:
        hint = f"Use `pgctl switchover --to-cluster {pair.partner}`."
        raise RequestRefused(f"{cluster.scope} has no promotion that {pair.partner} has yet to learn of", hint=hint)
    _store(services, cluster, record, command)
    log.warning("an operator has withdrawn the promotion of this cluster  by=%s", command.requested_by)
    return {"term": record.term.number}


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


def _store(services: SharedServices, cluster: Cluster, pair: Pair, command: Command[Document]) -> None:
    if cluster.config is None:
        raise RequestRefused(f"the DCS has no settings of {cluster.scope}", hint="Try again once its leader has run.")
    document = {**cluster.config, "pair": pair_setting.to_mapping(pair)}
    if not pair.is_primary:
        document.setdefault("standby_cluster", following.leader_section(pair))
    written = services.store.change_config(cluster, document, Change.PROTOCOL, budget=_STORE_WITHIN)
    if not isinstance(written, Applied):
        raise RequestRefused("the settings were changed at this moment", hint="Try again.")
    log.info("stored the record of the pair  term=%d step=%s by=%s", pair.term.number, pair.step, command.requested_by)
    services.wakeup.set()


_ACTIONS: Mapping[str, Callable[[SharedServices, Command[Document]], Document]] = {
    "admit": _admit,
    "switch": _switch,
    "promote": _promote,
    "withdraw": _withdraw,
    "examine": remote_primary.examine,
    "own-superuser": remote_primary.own_superuser,
}
