"""Applies the setting `synchronous_cross_site`: which standbys it rules out, and in which order it wants the others. Pure.

The modes follow the manual of Patroni after 4.1. They only shape the goal of `ha.sync.planner`, whose proof holds for
any goal.
"""

from collections import Counter
from collections.abc import Sequence
from typing import assert_never

from pgctl.model.settings.settings_table import CrossSite

Site = str | None


def allows(mode: CrossSite | None, home: Site, site: Site) -> bool:
    """Returns whether a standby in `site` may be synchronous for a primary in `home`."""
    if home is None:
        return True
    if mode is CrossSite.LOCAL_ONLY:
        return site == home
    return mode is not CrossSite.REMOTE_ONLY or site not in (home, None)


def sort_keys(mode: CrossSite, home: Site, sites: Sequence[Site]) -> list[int]:
    """Returns a number for each of the standbys' `sites`, which come in the usual order. Lower numbers go first."""
    if home is None:
        return [0] * len(sites)
    match mode:
        case CrossSite.ANY | CrossSite.LOCAL_ONLY | CrossSite.REMOTE_ONLY:
            return [0] * len(sites)
        case CrossSite.PREFER_LOCAL:
            return [0 if site == home else 1 for site in sites]
        case CrossSite.PREFER_REMOTE:
            places = {home: 1, None: 2}  # other sites come first, and members without a site last
            return [places.get(site, 0) for site in sites]
        case CrossSite.BALANCED:
            return _balanced_order(home, sites)
        case _:
            assert_never(mode)


def _balanced_order(home: str, sites: Sequence[Site]) -> list[int]:
    """Each round has one standby of each other site, and then one of `home`. Those without a site come after all rounds."""
    standbys_per_site = Counter[Site]()
    numbers = []
    for site in sites:
        round_number = len(sites) if site is None else standbys_per_site[site]
        standbys_per_site[site] += 1
        numbers.append(2 * round_number + (site == home))
    return numbers


def is_first_choice(mode: CrossSite, home: Site, site: Site) -> bool:
    """Returns whether a quorum lists such a standby even if the others are enough for `synchronous_node_count`."""
    if mode is CrossSite.PREFER_LOCAL:
        return allows(CrossSite.LOCAL_ONLY, home, site)
    return mode is not CrossSite.PREFER_REMOTE or allows(CrossSite.REMOTE_ONLY, home, site)
