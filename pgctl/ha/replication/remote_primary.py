"""This module decides whether the cluster is a standby cluster, and describes the remote primary that it then follows.

A standby cluster has no primary. Its leader, the *standby leader*, follows the *remote primary*: a server outside the
cluster, which the `standby_cluster` section of the settings names.

Invariant. A server that was a primary follows a remote primary only if `/config` says so. bootstrap.dcs counts only for a
cluster that is yet to be created. Otherwise a promoted cluster whose DCS was wiped would become a standby cluster again.
"""

from dataclasses import replace

from pgctl.ha.replication import divergence
from pgctl.ha.types.view import View, was_read
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.settings import pair_setting
from pgctl.model.settings.settings_table import StandbyCluster

NAME = "the remote primary"
_DEFAULT_PORT = 5432
_DEFAULT_CLONE_METHODS = ("basebackup",)


def standby_cluster(view: View) -> StandbyCluster | None:
    """Returns the `standby_cluster` section of the settings if it is in effect, and otherwise None."""
    section = view.settings.standby_cluster
    if section is None or not was_read(view) or view.cluster.config is not None:
        return section
    # The DCS has no `/config`, so by the invariant the section does not apply to a server that was a primary.
    is_or_was_primary = view.server.phase is Phase.PRIMARY or divergence.was_primary(view.server.control)
    return None if is_or_was_primary else section


def upstream(view: View, *, slot: bool = False) -> Upstream | None:
    """Returns the remote primary as a server to connect to, or None if the settings name none.

    Only the standby leader passes `slot`, to stream through `primary_slot_name`.
    """
    section = standby_cluster(view)
    if section is None or not (section.host or section.port):
        return None
    slot_name = section.primary_slot_name if slot else None
    return Upstream(
        name=NAME,
        host=section.host or "localhost",
        port=section.port or _DEFAULT_PORT,
        slot=slot_name,
        database=view.host.database,
        remote=True,
        foreign_configuration=section.own_configuration,
    )


def with_archive_settings(view: View, conf: ServerConfig) -> ServerConfig:
    """Returns `conf` with the recovery settings of `standby_cluster`. The apply delay is only for the standby leader."""
    section = standby_cluster(view)
    if section is None:
        return conf
    follows_remote = conf.upstream is None or conf.upstream.remote
    return replace(
        conf,
        archive_tells_timelines=True,
        restore_command=section.restore_command,
        archive_cleanup_command=section.archive_cleanup_command,
        recovery_min_apply_delay=section.recovery_min_apply_delay if follows_remote else None,
        create_replica_methods=section.create_replica_methods or _DEFAULT_CLONE_METHODS,
    )


def initial_config(view: View) -> dict[str, object] | None:
    """Returns the settings to write into a missing `/config`, or None if this member has none.

    They come from the copy beside the data, or else from bootstrap.dcs. They have `standby_cluster` only if that is in
    effect. The record of a pair is the last one read, because the copy may be from before a change of roles.
    """
    settings = view.host.bootstrap if view.server.kept_settings is None else view.server.kept_settings
    if settings is None:
        return None
    section = standby_cluster(view)
    other_settings = {key: value for key, value in settings.items() if key != "standby_cluster"}
    if view.settings.pair is not None:
        other_settings["pair"] = pair_setting.to_mapping(view.settings.pair)
    if section is None:
        return other_settings
    return {**other_settings, "standby_cluster": _as_json_object(section)}


def _as_json_object(section: StandbyCluster) -> dict[str, object]:
    """Returns the section as `/config` stores it: without empty values, and with lists instead of tuples."""
    return {key: list(value) if isinstance(value, tuple) else value for key, value in section._asdict().items() if value}


def is_stream_lost(view: View) -> bool:
    """Returns whether this standby leader should stream from the remote primary, and does not."""
    return (
        view.server.phase is Phase.STANDBY
        and view.leads
        and not view.host.tags.nostream
        and upstream(view) is not None
        and view.server.replication_state != "streaming"
    )
