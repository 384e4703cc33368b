"""Who owns a repository, and which of its histories is restored."""

import pytest

from pgctl.backup import contents, origin, ownership, plain_restore
from pgctl.backup.histories import AmbiguousHistory
from pgctl.backup.ownership import Record
from pgctl.model.features.backups import RepositoryState
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal import timelines
from pgctl.primitives.errors import PgctlError
from tests.unit.backup.repositories import FAILOVER, RECOVERY, WAL, asking, at

PROD = Record(1, 1, 1, 1, "pair", "p", "prod")
DR = Record(2, 2, 3, 2, "pair", "d", "prod-dr")
OTHER_SITE = (3, 460, "1\t0/4000200\tno recovery target specified")
SHARED = [(1, 2), (1, 3)]
SPLIT = [*SHARED, (2, 4), (2, 5), (3, 4), (3, 5), (3, 6)]
STRAY = [*SHARED, (1, 4), (1, 5), (2, 4)]


def chosen(wal, histories, *records, to=None, timeline=None):
    return origin.choose(asking(wal, histories, records=records), to and at(to), None, timeline).contents.history.timeline


@pytest.mark.parametrize("to", [None, 440, 500])
def test_the_recorded_timeline_wins_over_a_higher_one(to):
    assert chosen(SPLIT, [FAILOVER, OTHER_SITE], PROD, DR, to=to) == 2
    assert chosen(STRAY, [FAILOVER], PROD._replace(highest=2), to=to) == 1


@pytest.mark.parametrize(
    ("wal", "records", "possible"),
    [(SPLIT, [], (2, 3)), (SPLIT, [DR._replace(highest=2)], (2, 3)), (STRAY, [], (1, 2)), (STRAY, [PROD], (1, 2))],
)
def test_the_operator_chooses_between_two_possible_histories(wal, records, possible):
    with pytest.raises(AmbiguousHistory) as raised:
        chosen(wal, [FAILOVER, OTHER_SITE], *records)
    for timeline in possible:
        assert f"timeline {timeline} " in raised.value.detail and f"--timeline {timeline}" in raised.value.hint
        assert chosen(wal, [FAILOVER, OTHER_SITE], *records, timeline=timeline) == timeline
    with pytest.raises(PgctlError, match="timeline 9 cannot be restored"):
        chosen(wal, [FAILOVER, OTHER_SITE], *records, timeline=9)


def test_a_timeline_whose_wal_has_come_before_its_history_file_is_named():
    with pytest.raises(AmbiguousHistory, match=r"lacks 00000002\.history"):
        chosen(STRAY, [], PROD._replace(timeline=2, highest=2))
    assert chosen(STRAY, [], PROD._replace(timeline=2, highest=2), timeline=1) == 1


REBUILT = Record(2, 2, 2, 0, "", "r", "prod")


def test_a_cluster_that_archives_after_its_rebuild_is_a_possible_history():
    with pytest.raises(AmbiguousHistory) as raised:
        chosen(STRAY, [FAILOVER], PROD, REBUILT)
    assert "--timeline 1 or --timeline 2" in raised.value.hint
    assert chosen(STRAY, [FAILOVER], PROD, REBUILT, PROD._replace(number=3, highest=2, owner="back")) == 1


@pytest.mark.parametrize(
    ("wal", "records"),
    [
        pytest.param([*SHARED, (1, 4), (2, 4)], [REBUILT], id="archived before the rebuild"),
        pytest.param(STRAY, [REBUILT, REBUILT._replace(number=3, owner="confirmed")], id="confirmed"),
        pytest.param(STRAY, [DR], id="promoted in a pair"),
    ],
)
def test_the_wal_of_a_former_owner_is_never_left_out_silently(wal, records):
    restored = origin.choose(asking(wal, [FAILOVER], records=[PROD, *records]), None, None)
    (other,) = restored.other_timelines
    assert restored.contents.history.timeline == 2 and other.startswith("timeline 1 (recorded by prod)")


def test_a_failover_just_before_the_loss_needs_no_choice():
    assert chosen([*SHARED, (2, 4)], [FAILOVER], PROD) == 2, "not recorded yet"
    assert chosen(SHARED, [FAILOVER], PROD, DR) == 1, "no WAL yet"


def test_abandoned_wal_does_not_stand_in_for_a_timeline_without_wal():
    with pytest.raises(AmbiguousHistory, match="no WAL was archived"):
        chosen([*SHARED, (1, 4)], [FAILOVER], PROD, DR)


def test_a_time_before_a_recovery_is_not_sought_in_another_clusters_timeline():
    records = (PROD, DR, DR._replace(number=3, timeline=4, highest=4))
    assert chosen([*WAL, (3, 4), (3, 5)], [FAILOVER, OTHER_SITE, RECOVERY], *records, to=500) == 2


NEW = RepositoryState(configuration="keys")
FORMER = NEW._replace(owner="x")


@pytest.mark.parametrize(
    ("state", "last", "own", "owner"),
    [
        pytest.param(NEW, None, PROD, "new", id="no record yet"),
        pytest.param(NEW._replace(owner="p"), PROD, PROD._replace(timeline=3), "p", id="failover"),
        pytest.param(FORMER, PROD, DR, "new", id="promotion in a pair"),
        pytest.param(FORMER._replace(former_owner="p"), PROD, DR, "x", id="interrupted claim"),
        pytest.param(FORMER, DR, PROD._replace(timeline=5), None, id="abandoned site"),
        pytest.param(NEW, PROD._replace(pair="", term=0), DR, None, id="promotion after unpair"),
        pytest.param(NEW, PROD, PROD, "new", id="lost DCS"),
        pytest.param(NEW, PROD._replace(timeline=2), PROD, None, id="lost DCS, and rebuilt elsewhere"),
        pytest.param(FORMER, PROD, PROD._replace(timeline=3), None, id="rebuilt elsewhere"),
        pytest.param(FORMER._replace(take_over=True), DR, PROD, "new", id="take-over"),
        pytest.param(NEW._replace(owner="p", take_over=True), PROD, PROD, "new", id="confirmation"),
        pytest.param(FORMER._replace(take_over=True, configuration="other"), DR, PROD, None, id="move to another path"),
    ],
)
def test_who_owns_the_repository(state, last, own, owner):
    after = ownership.state_after_claim(state, last, own, "keys", "new")
    assert (None if after.displaced_by else after.owner) == owner
    assert after.take_over == (state.configuration != "keys")
    assert ownership.state_after_claim(after, last, own, "keys", "newer") == after


def test_a_record_is_added_only_for_a_change_and_is_read_from_its_name():
    own = ownership.draft_record(Cluster("a/b.ü c"), 3, 2)._replace(owner="p")
    added = ownership.next_record(PROD._replace(number=9), own)
    assert ownership.parse_records([added.name, DR.name, f"{PROD.name}.pgbackrest.tmp", "00000002.history"]) == [DR, added]
    assert ownership.next_record(added, own) is None


def test_what_plain_pgbackrest_needs():
    line = timelines.parse(6, "1\t0/1000100\tx\n2\t0/3000100\tx\n4\t0/5000100\tx")
    (archive,) = contents.read_archives(asking([], backups=[(2, 2), (4, 3)]))
    missing = plain_restore.missing_histories(archive, line, {3, 6})
    assert [(number, len(timelines.parse(number, text).switches)) for number, text in missing.items()] == [(5, 0), (4, 2)]
    state = plain_restore.with_restore_options(RepositoryState(highest_timeline=7), archive, line)
    assert state.restore_options == "--set=2F --target-timeline=6"


def test_only_a_later_term_of_the_own_partner_shows_a_promotion():
    assert ownership.partner_term([PROD, DR, PROD._replace(number=3)], PROD) == 2, "also after a take-over"
    assert ownership.partner_term([DR], PROD._replace(term=3)) == 0
    assert ownership.partner_term([DR._replace(pair="former"), PROD._replace(term=3)], PROD) == 0
