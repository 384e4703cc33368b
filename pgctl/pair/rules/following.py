"""The settings that a paired cluster should have: its record, whom it follows, and the primary cluster's settings. Pure."""

from collections.abc import Mapping

from pgctl.ha import superseded
from pgctl.ha.facts import server as server_facts
from pgctl.ha.slots import wanted_slots
from pgctl.ha.types.view import ReadView
from pgctl.model.settings import config_owners, pair_setting, settings_document
from pgctl.model.settings.pair_setting import OWN_SETTINGS, Pair, Step
from pgctl.model.values import addresses, json_values
from pgctl.pair.rules import protocol

Document = Mapping[str, object]

FROM_REPOSITORY = (
    'pgbackrest --config="$(pwd -P).pgbackrest/pgbackrest.conf" --stanza=pgctl --pg1-path="$PWD" archive-get %f %p'
)
"""The restore_command for the cluster's backup repository."""


def wanted(view: ReadView) -> Document | None:
    """Returns `/config` as this member would write it now, or None if it is as it should be."""
    pair = view.settings.pair
    stored = view.cluster.config
    if pair is None or stored is None:
        return None
    record = protocol.next_record(view, pair)
    if record == pair and not view.leads:
        return None
    document = dict(stored)
    report = protocol.fresh_report(view)
    if report is not None and report.settings is not None and report.term == record.term and not record.is_primary:
        document = with_shared_settings(stored, report.settings)
    document.pop("standby_cluster", None)
    if remote := _remote(view, record, json_values.fields(stored.get("standby_cluster"))):
        document["standby_cluster"] = remote
    if record != pair:
        document["pair"] = pair_setting.to_mapping(record)
    return None if document == stored else document


def with_shared_settings(own: Document, primary: Document) -> dict[str, object]:
    """Returns the primary cluster's settings, with those that this site has for itself."""
    document = config_owners.shared_settings(settings_document.plain_numbers(primary))
    document |= {key: value for key, value in own.items() if key in OWN_SETTINGS}
    section = dict(json_values.fields(document.get("postgresql")))
    section |= {key: value for key, value in json_values.fields(own.get("postgresql")).items() if key == "poolers"}
    return document | ({"postgresql": section} if section else {})


def _remote(view: ReadView, pair: Pair, stored: Document) -> Document:
    """Returns the section `standby_cluster`, which is empty for a cluster that follows nobody."""
    if not pair.is_primary:
        section = {key: value for key, value in stored.items() if value not in (FROM_REPOSITORY, pair_setting.SLOT)}
        section |= leader_section(pair, slot=wanted_slots.use_slots(view))
        return section | ({"restore_command": FROM_REPOSITORY} if _needs_repository(view) else {})
    if pair.step is Step.FENCING:  # a change would end the stream that brings the partner's last WAL
        return stored
    if pair.step is not Step.TAKING_OVER:
        return {}
    if not (view.leads and server_facts.up(view)):
        return stored
    # The partner is a standby cluster by now, and keeps no slot.
    return {} if superseded.has_handed_over_wal(view, pair.term) else leader_section(pair, slot=False)


def leader_section(pair: Pair, *, slot: bool = True) -> dict[str, object]:
    """Returns the keys of `standby_cluster` that lead to the partner's leader.

    One host is named, because of several libpq would take only one that accepts writes, and wait for those that are lost.
    """
    names = (pair.leader, *pair.members)
    places = (addresses.host_port(pair.members[name].conn_url) for name in names if name in pair.members)
    host, port = next(filter(None, places), (pair.partner, 5432))
    return {"host": host, "port": port, **({"primary_slot_name": pair_setting.SLOT} if slot else {})}


def _needs_repository(view: ReadView) -> bool:
    """Returns whether the primary has given up WAL that the leader here lacks, and there are backups.

    The repository is not asked otherwise: PostgreSQL waits for it, so one that hangs would hold up a promotion.
    """
    report = protocol.fresh_report(view)
    if report is None or view.server.lsn is None or not view.leads:
        return False
    return bool(view.settings.postgresql.get("backup_repository")) and report.kept_from > view.server.lsn
