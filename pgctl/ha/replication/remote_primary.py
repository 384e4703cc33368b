"""The remote primary that a standby cluster follows: whether this is a standby cluster, and the remote as an upstream. Pure.

Invariant. A server that was a primary becomes a standby only of a remote that `/config` names. What bootstrap.dcs says
counts for a cluster that is yet to be made; else a promoted cluster whose DCS was wiped would turn back into what it once
was.
"""

from dataclasses import replace

from pgctl.ha.replication import divergence
from pgctl.ha.types.view import View, was_read
from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import StandbyCluster

NAME = "the remote primary"
_DEFAULT_PORT = 5432
_DEFAULT_CLONE_METHODS = ("basebackup",)


def standby_cluster(view: View) -> StandbyCluster | None:
    """`standby_cluster`, if it is in effect."""
    found = view.settings.standby_cluster
    if found is None or not was_read(view) or view.cluster.config is not None:
        return found
    primary = view.server.phase is Phase.PRIMARY or divergence.was_primary(view.server.control)
    return None if primary else found


def upstream(view: View, *, slot: bool = False) -> Upstream | None:
    """The remote as a server to connect to, with its slot for the standby leader; None without an address."""
    found = standby_cluster(view)
    if found is None or not (found.host or found.port):
        return None
    name = found.primary_slot_name if slot else None
    return Upstream(
        NAME,
        found.host or "localhost",
        found.port or _DEFAULT_PORT,
        name,
        view.host.database,
        remote=True,
        foreign_configuration=found.own_configuration,
    )


def with_archive_settings(view: View, conf: ServerConfig) -> ServerConfig:
    """A standby's configuration with what the section says for every member, and the delay for the standby leader."""
    found = standby_cluster(view)
    if found is None:
        return conf
    leads = conf.upstream is None or conf.upstream.remote
    return replace(
        conf,
        archive_tells_timelines=True,
        restore_command=found.restore_command,
        archive_cleanup_command=found.archive_cleanup_command,
        recovery_min_apply_delay=found.recovery_min_apply_delay if leads else None,
        create_replica_methods=found.create_replica_methods or _DEFAULT_CLONE_METHODS,
    )


def initial_config(view: View) -> dict[str, object] | None:
    """What to write into a missing `/config`: the copy beside the data, or else bootstrap.dcs, with the `standby_cluster`
    that is in effect.
    """
    last = view.host.bootstrap if view.server.kept_settings is None else view.server.kept_settings
    if last is None:
        return None
    found = standby_cluster(view)
    rest = {key: value for key, value in last.items() if key != "standby_cluster"}
    if found is None:
        return rest
    given = {key: list(value) if isinstance(value, tuple) else value for key, value in found._asdict().items() if value}
    return {**rest, "standby_cluster": given}


def stream_lost(view: View) -> bool:
    """Whether the server should stream from the remote primary, and does not."""
    return (
        view.server.phase is Phase.STANDBY
        and view.leads
        and not view.host.tags.nostream
        and upstream(view) is not None
        and view.server.replication_state != "streaming"
    )
