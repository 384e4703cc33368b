"""When backups and restore tests are due, and who runs them."""

from datetime import UTC, datetime

import pytest

from pgctl.backup import contents, schedule
from pgctl.backup.contents import Archive, StoredBackup
from pgctl.backup.rules.catalog import Backup
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, BackupState, RepositoryState, Run
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.member import Member
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster, Leader
from pgctl.model.wal.timelines import TimelineHistory
from tests.unit.backup.fake_archive import FakeArchive

HOUR, DAY = 3600, 86400
SUNDAY = datetime(2030, 1, 6, 1, tzinfo=UTC).timestamp()
SETTINGS = Settings()
DONE = RepositoryState("/r", SUNDAY, last_backup=Run(FULL, started=SUNDAY, label="F"), last_full=SUNDAY)


def cluster(*standbys, state=DONE):
    members = (Member("a", state="running", role="primary"),)
    members += tuple(Member(name, state="running", role="replica", replication_state="streaming") for name in standbys)
    return Cluster("c", Leader("a", 1), members, "1111111111", backup=BackupState(state))


@pytest.mark.parametrize(
    ("after", "kind"),
    [(0, ""), (DAY - 1, ""), (DAY, INCREMENTAL), (3 * DAY + HOUR, INCREMENTAL), (7 * DAY, FULL), (30 * DAY, FULL)],
)
def test_a_time_that_has_passed_is_made_up_for(after, kind):
    assert schedule.due_backup_kind(DONE, SETTINGS, SUNDAY + after) == kind


def test_a_backup_on_request_does_not_move_the_schedule_and_0_turns_it_off():
    state = DONE._replace(last_backup=Run(INCREMENTAL, started=SUNDAY + 23 * HOUR))
    assert schedule.due_backup_kind(state, SETTINGS, SUNDAY + DAY) == INCREMENTAL
    assert not schedule.due_backup_kind(
        state, Settings(backup_full_interval=0, backup_incremental_interval=0), SUNDAY + 9 * DAY
    )


def test_nothing_is_due_before_the_repository_is_known():
    assert not schedule.due_backup_kind(RepositoryState(), SETTINGS, SUNDAY)
    assert not schedule.due_backup_kind(DONE._replace(repository_error="away"), SETTINGS, SUNDAY + DAY)
    assert schedule.due_backup_kind(RepositoryState(checked_at=1), SETTINGS, SUNDAY) == FULL


def test_a_hole_calls_for_a_backup():
    assert schedule.due_backup_kind(DONE._replace(hole="a hole"), SETTINGS, SUNDAY) == INCREMENTAL


def test_the_next_leader_repeats_a_backup_and_the_former_cannot_end_that():
    first = schedule.begin_backup(DONE._replace(requested=FULL), SETTINGS, "a", SUNDAY)
    second = schedule.begin_backup(first, SETTINGS, "b", SUNDAY + 9)
    assert (second.running.member, second.running.kind) == ("b", FULL)
    assert schedule.end_backup(second, first.running) == second
    assert not schedule.due_backup_kind(schedule.end_backup(second, second.running), SETTINGS, SUNDAY + 10)


def test_a_failed_backup_is_repeated_after_growing_pauses():
    state, now, pauses = DONE._replace(requested=FULL), SUNDAY, []
    for _ in range(8):
        state = schedule.begin_backup(state, SETTINGS, "a", now)
        assert state.running.kind == FULL
        state = schedule.end_backup(state, state.running._replace(ended=now, error="no"))
        pauses.append(next(wait for wait in range(0, DAY, 60) if schedule.due_backup_kind(state, SETTINGS, now + wait)))
        now += pauses[-1]
    assert pauses == [60, 120, 240, 480, 960, 1920, 3600, 3600]


def test_one_standby_tests_and_a_leader_only_when_it_is_alone():
    assert schedule.begin_test(DONE, cluster("b"), "a", SUNDAY) == DONE
    assert schedule.begin_test(DONE, cluster(), "a", SUNDAY).testing.member == "a"
    begun = schedule.begin_test(DONE, cluster("b", "c"), "b", SUNDAY)
    assert schedule.begin_test(begun, cluster("b", "c"), "c", SUNDAY) == begun
    assert schedule.begin_test(begun, cluster("c"), "c", SUNDAY).testing.member == "c", "b is gone"
    assert schedule.begin_test(begun, cluster("b"), "b", SUNDAY).testing.number == 2, "b's agent has restarted"


def test_a_test_that_a_power_cut_has_ended_is_repeated_although_its_member_is_the_leader_now():
    claimed = DONE._replace(testing=Run(RESTORE_TEST, "a", SUNDAY, number=1), runs=1)
    assert schedule.begin_test(claimed, cluster("b"), "b", SUNDAY).testing.member == "b"
    released = schedule.release_test(claimed, "a")
    assert released.testing is None and released.test_requested
    assert schedule.release_test(claimed, "b") == claimed


def test_a_run_without_progress_is_reported():
    state = schedule.begin_test(DONE, cluster("b"), "b", SUNDAY)
    assert "restore test on b has made no progress" in schedule.describe_overdue(state, SETTINGS, SUNDAY + 2 * HOUR)
    state = schedule.with_progress(state, state.testing, "copying: 9%", SUNDAY + 1.5 * HOUR)
    assert not schedule.describe_overdue(state, SETTINGS, SUNDAY + 2 * HOUR)
    assert schedule.with_progress(state, state.testing._replace(number=7), "another's", SUNDAY) == state


def test_a_run_that_nobody_begins_is_reported_after_a_day():
    tested = DONE._replace(last_test=Run(RESTORE_TEST, started=SUNDAY))
    assert not schedule.describe_overdue(tested, SETTINGS, SUNDAY + DAY + HOUR)
    assert schedule.describe_overdue(tested, SETTINGS, SUNDAY + 2 * DAY + HOUR).startswith("the backup is overdue")
    now = SUNDAY + 8 * DAY + HOUR
    backed_up = tested._replace(last_backup=Run(FULL, started=now - HOUR), last_full=now - HOUR)
    assert schedule.describe_overdue(backed_up, SETTINGS, now).startswith("the restore test is overdue")
    assert not schedule.describe_overdue(backed_up, Settings(restore_test_interval=0), now)


def test_a_test_is_weekly_and_follows_the_backup():
    tested = DONE._replace(last_test=Run(RESTORE_TEST, started=SUNDAY + 60))
    assert schedule.begin_test(tested, cluster("b"), "b", SUNDAY + HOUR) == tested
    assert schedule.begin_test(tested, cluster("b"), "b", SUNDAY + 7 * DAY) == tested
    backed_up = tested._replace(last_backup=Run(FULL, started=SUNDAY + 7 * DAY), last_full=SUNDAY + 7 * DAY)
    assert schedule.begin_test(backed_up, cluster("b"), "b", SUNDAY + 7 * DAY + 60).testing


def test_only_the_first_failed_test_calls_for_a_full_backup():
    def fail(state):
        state = schedule.begin_test(state, cluster("b"), "b", SUNDAY + 1)
        return schedule.end_test(state, state.testing._replace(error="damaged"))

    first = fail(DONE)
    assert first.requested == FULL
    second = fail(first._replace(requested="", last_backup=Run(FULL, started=SUNDAY, label="G")))
    assert not second.requested and schedule.begin_test(second, cluster("b"), "b", SUNDAY + 2) == second


def test_a_test_for_which_no_standby_has_disk_space_has_failed():
    both, state = cluster("b", "c"), DONE
    for name in "bc":
        assert state.last_test is None
        state = schedule.begin_test(state, both, name, SUNDAY)
        state = schedule.decline_test(state, state.testing._replace(error="no space"), "bc")
        assert schedule.begin_test(state, both, name, SUNDAY) == state
    assert state.last_test.error == "no space" and not state.requested and not state.declined


def found(ends, segments):
    size = 1 << 24
    stored = [StoredBackup(Backup(f"{n}", n * 100, 1, n * size + 9), Run(FULL, started=n, label=f"{n}"), {}) for n in ends]
    ask = FakeArchive({f"{1:08X}{n:016X}": n * 100 + 5 for n in segments})
    archive = Archive("15-1", "1", tuple(stored))
    return contents.read_restorable(contents.read_inventory(ask, archive), archive, TimelineHistory(1))


def test_restorable_ends_at_a_hole_until_a_backup_has_passed_it():
    state = schedule.with_contents(DONE, found([2], [2, 3, 5, 6]), ())
    assert (state.restorable_from, state.restorable_to) == (200, 305) and "000000010000000000000004" in state.hole
    state = schedule.with_contents(state, found([2, 6], [2, 3, 5, 6, 7]), ())
    assert (state.restorable_from, state.restorable_to, state.hole, len(state.gaps)) == (600, 705, "", 1)


def test_a_segment_that_waits_for_the_archiver_is_no_hole():
    assert not schedule.with_contents(DONE, found([2], [2, 3, 5]), {"000000010000000000000004"}).hole


def test_only_the_clusters_own_repository_follows_an_upgrade():
    own = "1111111111"
    assert not schedule.is_repository_of_cluster(cluster(), "2", own)
    assert schedule.is_repository_of_cluster(cluster()._replace(upgrade=UpgradePlan(old="2", new=own)), "2", own)
    assert schedule.is_repository_of_cluster(cluster(state=RepositoryState(identifier="2")), "2", own)
    assert not schedule.is_repository_of_cluster(cluster(state=RepositoryState(identifier="2")), "2", "3"), (
        "data that are not the cluster's"
    )


def test_a_passed_test_outlives_the_expiry_of_its_backup_but_not_the_loss_of_all():
    tested = Run(RESTORE_TEST, label="2")
    state = schedule.with_contents(DONE, found([2, 3], [2, 3]), ())._replace(last_test=tested)
    assert schedule.with_contents(state, found([3, 4], [3, 4]), ()).last_test == tested
    assert schedule.with_contents(state, found([4], [4]), ()).last_test is None


def test_a_backup_from_the_future_is_reported_and_makes_a_full_one_due():
    state = DONE._replace(last_backup=Run(INCREMENTAL, started=SUNDAY + 365 * DAY))
    assert schedule.due_backup_kind(state, SETTINGS, SUNDAY) == FULL
    assert "a clock is or was wrong" in schedule.describe_overdue(state, SETTINGS, SUNDAY)
    assert not schedule.due_backup_kind(DONE, SETTINGS, SUNDAY - 60)


def test_a_restore_test_from_the_future_is_repeated_by_its_member_if_that_can():
    state = DONE._replace(last_test=Run(RESTORE_TEST, "b", SUNDAY + 365 * DAY))
    assert schedule.begin_test(state, cluster("b", "c"), "b", SUNDAY).testing
    assert not schedule.begin_test(state, cluster("b", "c"), "c", SUNDAY).testing
    assert schedule.begin_test(state, cluster("c"), "c", SUNDAY).testing


def test_a_standby_whose_clock_is_behind_still_tests_on_request():
    assert schedule.begin_test(DONE._replace(test_requested=True), cluster("b"), "b", SUNDAY - 365 * DAY).testing


def test_the_wal_and_not_the_date_says_which_backup_is_the_last():
    listed = found([2, 3], [2, 3])
    first, second = listed.archive.stored_backups
    misdated = first._replace(run=first.run._replace(started=SUNDAY + DAY))
    archive = listed.archive._replace(stored_backups=(misdated, second))
    listed = listed._replace(archive=archive, archived_at=dict.fromkeys(listed.archived_at, SUNDAY + DAY))
    state = schedule.with_contents(DONE, listed, ())
    assert (state.last_backup.label, state.last_full, state.restorable_to) == ("3", 3, 300)
