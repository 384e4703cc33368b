"""The choice of synchronous standbys gives each commit a copy outside the primary's site, where that is possible."""

from itertools import combinations, product

import pytest

from pgctl.ha.sync import candidates
from pgctl.ha.sync.planner import PublishedVoters
from tests.scenarios import reader

END = "lsn 0/5000060"


def goal(mode, *members, more=()):
    """Returns what the primary a, in the site east, wants PostgreSQL to wait for, as (count, names)."""
    lines = ["host a site east", f"sync {mode} published a", "leader a leased", f"server primary {END}"]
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
