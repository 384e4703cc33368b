"""Finds the newest copy of the cluster's settings after the DCS lost them. Pure.

Each member keeps a copy beside its data, and the first leader gives its own to an empty DCS. That may be a member that was
down when the settings were changed last. So the leader says how old its copy is, and a member that comes back with a newer
one writes that in its place.

The clocks of two hosts are compared, so there is a margin. The leader names the revision of its copy, and the comparison
ends once the settings change.
"""

from collections.abc import Mapping

from pgctl.ha.types.view import ReadView
from pgctl.model.members.member import SettingsCopy
from pgctl.model.settings import config_owners
from pgctl.model.settings.config_owners import Change

MAX_CLOCK_SKEW = 60.0
"""Seconds by which the clocks of two hosts may be apart."""


def copy_to_publish(view: ReadView) -> SettingsCopy | None:
    """What the leader reports of its copy, while that is the same as `/config`."""
    cluster, server = view.cluster, view.server
    if not view.leads or server.kept_settings_at is None:
        return None
    same = cluster.config is not None and server.kept_settings == cluster.config
    return SettingsCopy(cluster.revision("config"), server.kept_settings_at) if same else None


def newer_settings(view: ReadView) -> Mapping[str, object] | None:
    """The copy here, if the DCS has older settings from the leader's copy."""
    cluster, server = view.cluster, view.server
    leader = cluster.leader_member
    if cluster.config is None or leader is None or leader.settings_copy is None:
        return None
    if server.kept_settings is None or server.kept_settings_at is None:
        return None
    revision, written = leader.settings_copy
    if revision != cluster.revision("config") or server.kept_settings_at <= written + MAX_CLOCK_SKEW:
        return None
    wanted = config_owners.permitted(cluster.config, server.kept_settings, Change.RECONCILIATION)
    return None if wanted == cluster.config else wanted
