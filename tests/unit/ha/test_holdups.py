"""What members say of holdups: in their key, in their status, and beside their data. The decisions are scenarios."""

from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.ha import update_memory
from pgctl.ha.actions import reconcile
from pgctl.ha.outage import failsafe_service
from pgctl.ha.remembered import emptied_dcs
from pgctl.ha.replication import outdated_dcs
from pgctl.ha.reporting import member_key
from pgctl.ha.sync import slow
from pgctl.model.documents import member_document
from pgctl.model.failover import failover_outcome
from pgctl.model.overview import pictures
from pgctl.model.server.server_state import KeptNames
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.config import dcs_copies
from pgctl.verdict import availability
from tests.scenarios import reader
from tests.unit.ha.holdup_views import answer, seen

LEADER = (
    "host a; sync on published a,b; member b lsn 0/10; leader a leased; lease 27; server primary lsn 0/60; "
    "walsender b lsn 0/10 sync; names '\"b\"'"
)
PROMOTION = History((HistoryLine(1, Lsn(0x1000000), "", leader="b"),), True)


def test_a_probe_between_cycles_notices_a_standby_that_commits_wait_for() -> None:
    before = seen(LEADER)
    assert not reconcile.is_server_unchanged(before, seen(LEADER, "commits wait").server)
    assert reconcile.is_server_unchanged(before, seen(LEADER).server)
    assert reconcile.is_server_unchanged(
        before, seen(LEADER.replace("0/60", "0/90").replace("0/10", "0/60"), "commits wait").server
    )


def test_a_probe_notices_it_also_if_it_was_slow_before_but_not_if_others_confirm() -> None:
    assert not reconcile.is_server_unchanged(seen(LEADER, "was-slow b for 60"), seen(LEADER, "commits wait").server)
    quorum = (LEADER.replace("'\"b\"'", '\'ANY 1 ("b","c")\''), "member c; walsender c lsn 0/60 quorum")
    assert not slow.suspected(seen(*quorum), seen(*quorum, "commits wait").server)


def test_a_standby_is_stalled_from_half_a_ttl_without_progress_until_it_flushes_again() -> None:
    view = seen(LEADER)
    for seconds, flushed, stalled in ((14, "0/10", False), (1, "0/10", True), (1, "0/11", False), (15, "0/11", True)):
        view = replace(view, now=view.now + seconds, server=seen(LEADER.replace("0/10", flushed)).server)
        view = replace(view, memory=update_memory.update(view))
        assert ("b" in slow.stalled(view)) == stalled


def test_a_slow_standby_is_a_problem_only_while_commits_wait_for_it() -> None:
    late = "unconfirmed b lsn 0/50 for 9"
    assert "commits wait for b" in "".join(member_key.problems(seen(LEADER, late, "commits wait")))
    assert member_key.problems(seen(LEADER, late)) == ()
    quorum = LEADER.replace("'\"b\"'", '\'ANY 1 ("b","c")\'')
    assert member_key.problems(seen(quorum, "member c; walsender c lsn 0/60 quorum", late, "commits wait")) == ()


@pytest.mark.parametrize(
    ("replay", "problems"),
    [
        ("replay delayed 3600", ()),
        ("replay", ("b does not stream",)),
        ("replay blocked", ("b does not stream: its replay waits for a query (pid 7)",)),
    ],
)
def test_a_standby_that_does_not_stream_says_why(replay: str, problems: tuple[str, ...]) -> None:
    view = seen("host b; cluster optime 0/9000000; member a primary; leader a; server standby lsn 0/60", replay)
    key = member_document.read_member("b", member_document.write_member(member_key.member(view)))
    assert availability.problems(pictures.draw(view.cluster._replace(members=(*view.cluster.members, key)))) == problems


def test_a_standby_that_still_replays_its_own_wal_after_a_start_gives_no_vote() -> None:
    view = seen("host d; server standby lsn 0/60")
    restarted = replace(view.server, receive_lsn=None, detached=True)
    assert answer(replace(view, server=restarted)).detached is False
    assert answer(replace(view, server=replace(restarted, awaits_wal=True))).detached


@pytest.mark.parametrize(
    ("has_asked_for_wal", "was_queried", "votes"), [(True, True, True), (True, False, False), (False, True, False)]
)
def test_a_standby_with_an_upstream_votes_only_with_a_present_position_of_all_its_wal(has_asked_for_wal, was_queried, votes):
    view = seen("host c; sync quorum published a,b,c votes 1; server standby lsn 0/60; peer a lsn 0/50")
    if not has_asked_for_wal:
        view = replace(view, server=replace(view.server, receive_lsn=None))
    status = answer(view, has_current_lsn=was_queried)
    is_retired = failover_outcome.is_primary_retired(view.cluster, view.peers)
    voter = failover_outcome._as_voter(view.cluster, status, has_primary_retired=is_retired)
    assert voter.up_to_date is votes


def test_a_position_is_final_only_at_the_end_of_the_wal_and_without_a_leader() -> None:
    view = seen("host d; server standby lsn 0/60")
    restarted = replace(view.server, receive_lsn=None)
    assert answer(view).final and answer(replace(view, server=replace(restarted, awaits_wal=True))).final
    assert not answer(replace(view, server=restarted)).final
    assert not answer(replace(view, cluster=None)).final
    assert not answer(seen("host d; leader a; server standby lsn 0/60")).final


def test_a_promotion_is_kept_once_the_data_is_on_its_timeline_and_told_to_others() -> None:
    cluster = "host c; cluster timeline 2 promoted b"
    assert outdated_dcs.promotion_to_record(seen(cluster, "server standby timeline 2")) == PROMOTION
    assert outdated_dcs.promotion_to_record(seen(cluster, "server standby timeline 1")) is None
    assert (
        outdated_dcs.promotion_to_record(seen("cluster remote 10.9.9.9; server standby; promoted b timeline 2")) == History()
    )
    assert answer(seen(cluster, "server down; promoted b timeline 2")).last_promotion == PROMOTION


def test_a_new_primary_keeps_its_promotion_before_the_dcs_shows_it() -> None:
    def kept(claimer: str) -> History | None:
        view = seen(f"host b; cluster timeline 1 claim {claimer}", "server primary timeline 2")
        return outdated_dcs.promotion_to_record(
            replace(view, server=replace(view.server, history=PROMOTION.timeline_history))
        )

    assert (kept("b").timeline, kept("b").lines[-1].leader) == (2, "b")
    assert kept("c") is None


def test_the_file_of_a_promotion_is_read_back_and_removed(tmp_path: Path) -> None:
    dcs_copies.write_promotion(tmp_path, PROMOTION)
    text = '{"pgctl format 1": {}, "last_promotion": [1, 16777216, "", "", "b"]}'
    assert (tmp_path / "pgctl.promotion.json").read_text() == text
    assert dcs_copies.read_promotion(tmp_path) == PROMOTION
    dcs_copies.write_promotion(tmp_path, History())
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("text", [b"", b"\xff\0", b"[]", b'{"last_promotion": [1, 2, ""]}', b'{"last_promotion": 7}'])
def test_a_damaged_file_counts_as_none_and_is_replaced(tmp_path: Path, text: bytes) -> None:
    (tmp_path / "pgctl.promotion.json").write_bytes(text)
    assert dcs_copies.read_promotion(tmp_path) == History()
    dcs_copies.write_promotion(tmp_path, PROMOTION)
    assert dcs_copies.read_promotion(tmp_path) == PROMOTION


def test_the_names_in_the_dcs_are_kept_until_it_has_others() -> None:
    led, kept = "cluster optime 0/60", "server standby; kept-names members a,c"
    slots = "permanent feed; permanent gone; permanent new; status-slots feed 0/50 b 0/50; lost-slots gone"
    assert emptied_dcs.names_to_keep(seen(led, "sync on published b,a", slots, kept)) == (("a", "b"), ("feed", "gone"))
    assert emptied_dcs.names_to_keep(seen(led, kept)) == KeptNames(), "replication is asynchronous now"
    assert emptied_dcs.names_to_keep(seen("cluster noconfig; sync on", kept)) is None


def test_the_file_of_names_counts_only_in_its_own_cluster(tmp_path: Path) -> None:
    names = KeptNames(("a", "b"), ("feed",))
    dcs_copies.write_names(tmp_path, "prod", names)
    text = '{"pgctl format 1": {}, "scope": "prod", "synchronous": ["a", "b"], "slots": ["feed"]}'
    assert (tmp_path / "pgctl.names.json").read_text() == text
    assert (dcs_copies.read_names(tmp_path, "prod"), dcs_copies.read_names(tmp_path, "staging")) == (names, KeptNames())
    dcs_copies.write_names(tmp_path, "prod", KeptNames())
    assert list(tmp_path.iterdir()) == []


def test_a_file_of_a_later_release_is_left_alone(tmp_path: Path) -> None:
    file, text = tmp_path / "pgctl.promotion.json", '{"pgctl format 2": {}, "last_promotion": [5, 9, "", "", "c"]}'
    file.write_text(text)
    dcs_copies.write_promotion(tmp_path, PROMOTION)
    assert file.read_text() == text and dcs_copies.read_promotion(tmp_path) == History()


def test_a_leader_whose_commits_wait_names_no_successor_that_runs_patroni() -> None:
    view = reader.read(
        [
            "host a", "cluster unreadable", "record a,b,c,d", "server primary lsn 0/60", "walsender b lsn 0/60",
            "walsender c lsn 0/50", "lease 25 failsafe", "memory commits-stalled 31", "peer b lsn 0/60 reads-dcs",
            "peer c lsn 0/50 reads-dcs report none",
        ]
    )  # fmt: skip
    assert failsafe_service.successor(view) == "c"
