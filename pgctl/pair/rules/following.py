"""This module computes the `/config` that a cluster of a pair should have. It does no I/O.

Three parts change: the pair's *record* (the setting `pair`), the section `standby_cluster` that says which server the
cluster follows, and the settings that a standby cluster copies from the primary cluster.
"""

from collections.abc import Mapping

from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import superseded
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import ReadView
from pgctl.model.settings import config_owners, pair_setting, settings_document
from pgctl.model.settings.pair_setting import OWN_SETTINGS, Pair, Step
from pgctl.model.values import addresses, json_values
from pgctl.pair.rules import protocol

Document = Mapping[str, object]

RESTORE_COMMAND = (
    'pgbackrest --config="$(pwd -P).pgbackrest/pgbackrest.conf" --stanza=pgctl --pg1-path="$PWD" archive-get %f %p'
)
"""The restore_command for the cluster's backup repository."""


def config_to_write(view: ReadView) -> Document | None:
    """Returns `/config` as this member would write it now, or None if it is as it should be."""
    pair = view.settings.pair
    stored_config = view.cluster.config
    if pair is None:
        return None
    if stored_config is None:
        return _lost_config(view, pair)
    next_pair = protocol.next_record(view, pair)
    # The view has a later term than `/config` if the DCS has gone back (`superseded.with_latest_record`).
    stored_term = pair_setting.read_term(json_values.fields(stored_config.get("pair")).get("term"))
    changes_record = next_pair != pair or (stored_term is not None and stored_term.rank < pair.term.rank)
    # Any member may store a change of the record. Only the leader writes merely to update the other two parts.
    if not changes_record and not view.leads:
        return None
    document = dict(stored_config)
    report = protocol.fresh_report(view)
    follows_partner = report is not None and report.term == next_pair.term and not next_pair.is_primary
    if follows_partner and report is not None and report.settings is not None:
        document = with_shared_settings(stored_config, report.settings)
    document.pop("standby_cluster", None)
    stored_section = json_values.fields(stored_config.get("standby_cluster"))
    if standby_section := _standby_cluster_section(view, next_pair, stored_section):
        document["standby_cluster"] = standby_section
    if changes_record:
        document["pair"] = pair_setting.to_mapping(next_pair)
    return None if document == stored_config else document


def _lost_config(view: ReadView, pair: Pair) -> Document | None:
    """Returns the settings to put back if the DCS has lost them.

    A leader otherwise does that once its server is open, which the record may forbid. A request for a switch may have
    ended in a handover that this member has not read, so it returns only when the partner has been heard.
    """
    may_have_missed_handover = pair.step is Step.STOPPING and protocol.fresh_report(view) is None
    if not view.leads or view.cluster.known_identifier is None or may_have_missed_handover:
        return None
    return remote_primary.initial_config(view)


def with_shared_settings(own_config: Document, primary_config: Document) -> dict[str, object]:
    """Returns the primary cluster's settings, but takes those that each site has for itself from `own_config`."""
    document = config_owners.shared_settings(settings_document.plain_numbers(primary_config))
    document |= {key: value for key, value in own_config.items() if key in OWN_SETTINGS}
    section = dict(json_values.fields(document.get("postgresql")))
    own_section = json_values.fields(own_config.get("postgresql"))
    if "poolers" in own_section:
        section["poolers"] = own_section["poolers"]
    if section:
        document["postgresql"] = section
    return document


def _standby_cluster_section(view: ReadView, pair: Pair, stored_section: Document) -> Document:
    """Returns the section `standby_cluster`, which is empty for a cluster that follows nobody.

    A cluster follows its partner while it is the standby cluster. After the term has made it the primary cluster, it still
    does in two steps: FENCING, in which an emergency promotion waits for the partner to stop, and TAKING_OVER, until the
    leader has the partner's last WAL. Removing the section is what promotes the leader.
    """
    if not pair.is_primary:
        # The operator's own keys stay. Those that the agents have set are removed, and added again if still needed.
        values_set_by_agents = (RESTORE_COMMAND, pair_setting.SLOT)
        section = {key: value for key, value in stored_section.items() if value not in values_set_by_agents}
        section |= leader_section(pair, slot=view.settings.uses_slots)
        if _needs_repository(view):
            section["restore_command"] = RESTORE_COMMAND
        return section
    if pair.step is Step.FENCING:  # a change would end the stream that brings the partner's last WAL
        return stored_section
    if pair.step is not Step.TAKING_OVER:
        return {}
    # Only a leader whose server runs can tell whether the last WAL has arrived.
    if not (view.leads and server_facts.up(view)):
        return stored_section
    # Follow the partner until its last WAL is here. It is a standby cluster by now, and keeps no slot.
    return {} if superseded.has_handed_over_wal(view, pair.term) else leader_section(pair, slot=False)


def leader_section(pair: Pair, *, slot: bool = True) -> dict[str, object]:
    """Returns the keys of `standby_cluster` that make this cluster stream from the partner's leader.

    If the leader's address is not known, another member's is used. Only one host is named: given several, libpq would
    accept only one that accepts writes, and would wait for those that are lost.
    """
    names = (pair.leader, *pair.members)
    endpoints = (addresses.host_port(pair.members[name].conn_url) for name in names if name in pair.members)
    host, port = next(filter(None, endpoints), (pair.partner, 5432))
    section: dict[str, object] = {"host": host, "port": port}
    if slot:
        section["primary_slot_name"] = pair_setting.SLOT
    return section


def _needs_repository(view: ReadView) -> bool:
    """Returns whether the primary no longer keeps WAL that this cluster's leader lacks, and there is a backup repository.

    The repository is not used otherwise: PostgreSQL waits for restore_command, so one that hangs would delay a promotion.
    """
    report = protocol.fresh_report(view)
    if report is None or view.server.lsn is None or not view.leads:
        return False
    has_repository = bool(view.settings.postgresql.get("backup_repository"))
    return has_repository and report.kept_from > view.server.lsn
