"""The choice of synchronous standbys gives each commit a copy outside the primary's site, where that is possible."""

from itertools import combinations, product

import pytest

from pgctl.ha.sync import candidates
from pgctl.ha.sync.planner import PublishedVoters
from pgctl.model.settings.settings_table import CrossSite
from tests.scenarios import reader

END = "lsn 0/5000060"


def goal(mode, *members, more=(), host="host a site east"):
    """Returns what the primary a, in the site east, wants PostgreSQL to wait for, as (count, names)."""
    lines = [host, f"sync {mode} published a", "leader a leased", f"server primary {END}"]
    for member in members:
        lines += [f"member {member} {END} streams", f"walsender {member[0]} {END}"]
    required = candidates.goal(reader.read([*lines, *more]), PublishedVoters()).required
    return required.needed, "".join(sorted(required.names))


@pytest.mark.parametrize(
    ("mode", "members", "expected"),
    [
        ("on", ("b site east", "c site west"), (1, "c")),
        ("on", ("b site east sync_priority 5", "c site west"), (1, "c")),
        ("on", ("b site west", "c site north sync_priority 5"), (1, "c")),
        ("on", ("b", "c priority 5"), (1, "c")),
        ("on", ("b priority 5", "c sync_priority 2"), (1, "c")),
        ("on", ("b site east priority 5", "c site west"), (1, "c")),
        ("on", ("b", "c site west"), (1, "c")),
        ("on", ("b site east", "c site west nosync"), (1, "b")),
        ("on", ("b site east", "c site west nofailover"), (1, "b")),
        ("on nodes 2", ("b site east", "c site east", "d site west"), (2, "bd")),
        ("quorum", ("b site east", "c site west", "d site north"), (1, "cd")),
        ("quorum", ("b", "c site west"), (1, "c")),
        ("quorum", ("b site east", "c site east"), (1, "bc")),
        ("quorum", ("b site east", "c site east", "d site west nofailover"), (1, "bc")),
        ("quorum nodes 2", ("b site east", "c site east", "d site west", "e site west"), (2, "bde")),
        ("quorum nodes 3", ("b site east", "c site east", "d site west"), (3, "bcd")),
    ],
)
def test_standbys_in_other_sites_are_chosen(mode, members, expected):
    assert goal(mode, *members) == expected


SPREAD = ("b site east", "c site east", "d site west", "e site west", "f site north", "g sync_priority 9")


@pytest.mark.parametrize(
    ("cross_site", "first_four", "quorum_of_two", "quorum_of_four"),
    [
        ("any", "bcdg", "bcdefg", "bcdefg"),
        ("local_only", "bc", "bc", "bc"),
        ("remote_only", "def", "def", "def"),
        ("prefer_local", "bcdg", "bc", "bcdg"),
        ("prefer_remote", "bdef", "def", "bdef"),
        ("balanced", "bdef", "bcdefg", "bcdefg"),
    ],
)
def test_synchronous_cross_site_orders_and_limits_them(cross_site, first_four, quorum_of_two, quorum_of_four):
    assert goal(f"on nodes 4 cross-site {cross_site}", *SPREAD) == (len(first_four), first_four)
    assert goal(f"quorum nodes 2 cross-site {cross_site}", *SPREAD) == (2, quorum_of_two)
    assert goal(f"quorum nodes 4 cross-site {cross_site}", *SPREAD) == (min(4, len(quorum_of_four)), quorum_of_four)


def test_balanced_gives_each_site_one_before_any_gets_two():
    assert goal("on nodes 3 cross-site balanced", *SPREAD) == (3, "bdf")


@pytest.mark.parametrize("cross_site", CrossSite)
def test_every_mode_acts_as_any_for_a_primary_without_a_site(cross_site):
    assert goal(f"on nodes 2 cross-site {cross_site}", *SPREAD, host="host a") == (2, "bg")


@pytest.mark.parametrize(("cross_site", "expected"), [("prefer_local", "c"), ("local_only", "b")])
def test_only_a_preference_yields_to_a_slow_standby(cross_site, expected):
    assert goal(f"on cross-site {cross_site}", "b site east", "c site west", more=["was-slow b for 10"]) == (1, expected)


@pytest.mark.parametrize(("mode", "expected"), [("on", (1, "b")), ("quorum", (1, "bc"))])
def test_a_neighbour_stands_in_for_a_slow_standby(mode, expected):
    assert goal(mode, "b site east", "c site west", more=["was-slow c for 10"]) == expected


@pytest.mark.parametrize(("mode", "expected"), [("on", (2, "bc")), ("quorum", (2, "bcd"))])
def test_a_neighbour_that_is_a_candidate_does_not_replace_the_copy_in_another_site(mode, expected):
    assert goal(mode, "b site east", "c site west", "d site west", more=["request leader a candidate b"]) == expected


def test_a_candidate_in_another_site_does_not_make_commits_wait_for_more():
    assert goal("quorum", "b site east", "c site west", more=["request leader a candidate c"]) == (1, "c")


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_whichever_standbys_confirm_a_commit_one_is_in_another_site(mode):
    for count, sites in product((1, 2, 3), product(("east", "west"), repeat=4)):
        site_of = dict(zip("bcde", sites, strict=True))
        needed, names = goal(f"{mode} nodes {count}", *(f"{name} site {site}" for name, site in site_of.items()))
        assert needed == count
        for confirming in combinations(names, needed):
            assert any(site_of[name] == "west" for name in confirming) == ("west" in sites), (count, sites)
