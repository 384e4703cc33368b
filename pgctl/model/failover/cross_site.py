"""Applies the setting `synchronous_cross_site`: which standbys it rules out, and in which order it wants the others. Pure.

A *site* is a member's rack, room or availability zone, or None if it has none. If the primary has no site, every mode acts
as `any`.

The modes follow the manual of Patroni after 4.1. They only choose which standbys are to be synchronous. `ha.sync.planner`
then makes that change safely, whatever the choice.
"""

from collections import Counter
from collections.abc import Sequence
from typing import assert_never

from pgctl.model.settings.settings_table import CrossSite

Site = str | None


def allows(mode: CrossSite | None, primary_site: Site, site: Site) -> bool:
    """Returns whether a standby in `site` may be synchronous for a primary in `primary_site`."""
    if primary_site is None:
        return True
    if mode is CrossSite.LOCAL_ONLY:
        return site == primary_site
    if mode is CrossSite.REMOTE_ONLY:
        return site not in (primary_site, None)  # a standby without a site may be next to the primary
    return True


def sort_keys(mode: CrossSite, primary_site: Site, sites: Sequence[Site]) -> list[int]:
    """Returns a sort key for each standby, given their `sites` in the usual order of preference. Lower keys go first."""
    if primary_site is None:
        return [0] * len(sites)
    match mode:
        case CrossSite.ANY | CrossSite.LOCAL_ONLY | CrossSite.REMOTE_ONLY:
            return [0] * len(sites)
        case CrossSite.PREFER_LOCAL:
            return [0 if site == primary_site else 1 for site in sites]
        case CrossSite.PREFER_REMOTE:
            key_by_site = {primary_site: 1, None: 2}  # other sites come first, and members without a site last
            return [key_by_site.get(site, 0) for site in sites]
        case CrossSite.BALANCED:
            return _balanced_order(primary_site, sites)
        case _:
            assert_never(mode)


def _balanced_order(primary_site: str, sites: Sequence[Site]) -> list[int]:
    """Returns sort keys that take the standbys in rounds: one of each other site, and then one of the primary's site.

    Standbys without a site come after all rounds.
    """
    standbys_per_site = Counter[Site]()
    keys = []
    for site in sites:
        round_number = len(sites) if site is None else standbys_per_site[site]
        standbys_per_site[site] += 1
        position_in_round = 1 if site == primary_site else 0
        keys.append(2 * round_number + position_in_round)  # each round has two positions
    return keys


def is_first_choice(mode: CrossSite, primary_site: Site, site: Site) -> bool:
    """Returns whether the mode prefers a standby in `site`.

    With quorum commit a preferred standby is always made synchronous, even beyond `synchronous_node_count`. Only
    `prefer_local` and `prefer_remote` have standbys that they do not prefer.
    """
    if mode is CrossSite.PREFER_LOCAL:
        return allows(CrossSite.LOCAL_ONLY, primary_site, site)
    if mode is CrossSite.PREFER_REMOTE:
        return allows(CrossSite.REMOTE_ONLY, primary_site, site)
    return True
