"""This module finds the newest copy of the cluster's settings after the DCS has lost them.

Each member keeps a copy of `/config` beside its data, and the first leader writes its copy into an empty DCS. That leader
may have been down when the settings were last changed. So it publishes in its member key when its copy was written, and a
member that comes back with a newer copy writes that to `/config`.

The two times come from different hosts, so a copy counts as newer only beyond MAX_CLOCK_SKEW. The leader also publishes the
revision of `/config` that its copy equals. Another revision means that somebody has changed the settings since, so no
member's copy replaces them then.
"""

from collections.abc import Mapping

from pgctl.ha.types.view import ReadView
from pgctl.model.members.member import SettingsCopy
from pgctl.model.settings import config_owners
from pgctl.model.settings.config_owners import Change
from pgctl.primitives.units import is_in_future

MAX_CLOCK_SKEW = 60.0
"""The clocks of two hosts may differ by this many seconds."""


def copy_to_publish(view: ReadView) -> SettingsCopy | None:
    """Returns the revision and the time of the leader's copy, for its member key, while that copy equals `/config`."""
    cluster = view.cluster
    server = view.server
    if not view.leads or server.kept_settings_at is None:
        return None
    equals_config = cluster.config is not None and server.kept_settings == cluster.config
    return SettingsCopy(cluster.revision("config"), server.kept_settings_at) if equals_config else None


def newer_settings(view: ReadView) -> Mapping[str, object] | None:
    """Returns the settings to write to `/config` if the local copy is newer than the leader's, and otherwise None."""
    cluster = view.cluster
    server = view.server
    leader = cluster.leader_member
    if cluster.config is None or leader is None or leader.settings_copy is None:
        return None
    if server.kept_settings is None or server.kept_settings_at is None or is_in_future(server.kept_settings_at, view.wall):
        return None
    revision, leaders_copy_written_at = leader.settings_copy
    config_has_changed_since = revision != cluster.revision("config")
    local_copy_is_newer = server.kept_settings_at > leaders_copy_written_at + MAX_CLOCK_SKEW
    if config_has_changed_since or not local_copy_is_newer:
        return None
    # `pair` and `standby_cluster` stay as they are stored, so that a copy never changes the cluster's role.
    new_config = config_owners.permitted_document(cluster.config, server.kept_settings, Change.RECONCILIATION)
    return None if new_config == cluster.config else new_config
