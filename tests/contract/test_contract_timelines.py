"""Timelines that are not the cluster's: one that only the archive holds, and two that were opened under one number."""

import shutil
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest

from pgctl.model.server.server_config import KnownTimelines, StopMode
from pgctl.model.server.server_state import Phase
from pgctl.model.wal import lsns, timelines
from pgctl.model.wal.timelines import Parting, TimelineHistory
from pgctl.postgresql.wal import cluster_timelines
from pgctl.primitives.units import Seconds
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, archiving_to, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

FIRST = KnownTimelines(TimelineHistory(1), 1)


@pytest.fixture
def pair(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        yield alpha.bootstrap(), beta.clone_of(alpha)


def with_archive(conf, archive):
    """Its restore_command stands in the settings, or in the operator's own file, which counts as well."""
    settings = {"archive_mode": "on", "archive_command": archiving_to(archive)}
    dynamic = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], **settings}}
    return replace(conf, postgresql={**dynamic, "recovery_conf": {"restore_command": f"cp {archive}/%f %p"}})


def promoted(one, timeline=0):
    return one.server.promote(timeline=timeline, deadline=soon(), point_of_no_return=lambda: True)


@pytest.mark.parametrize("own_file", [False, True])
def test_a_timeline_that_only_the_archive_has_is_neither_followed_nor_opened_again(pair, tmp_path, own_file):
    """A restored backup archived there. Its history stands in the archive, and by an earlier start beside the data."""
    alpha, beta = pair
    archive, early = tmp_path / "archive", alpha.sql("SELECT pg_current_wal_lsn()")[0][0]
    archive.mkdir()
    alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 1000)")
    alpha.sql("CHECKPOINT")
    assert beta.caught_up(alpha)
    beta.sql("CHECKPOINT")
    stop_fast(beta)
    for place in (archive, Path(beta.section.data_dir) / "pg_wal"):
        (place / "00000002.history").write_text(f"1\t{early}\tno recovery target specified\n")
    conf = replace(with_archive(beta.standby_conf(alpha), archive), timelines=FIRST)
    if own_file:
        with (Path(beta.section.data_dir) / "postgresql.base.conf").open("a") as base:
            base.write(f"restore_command = 'cp {archive}/%f %p'\n")
        conf = replace(conf, postgresql={key: value for key, value in conf.postgresql.items() if key != "recovery_conf"})
    beta.server.start(conf, deadline=soon())
    alpha.sql("INSERT INTO public.t VALUES (0)")
    assert beta.caught_up(alpha)
    assert beta.look().timeline == 1
    alpha.server.stop(StopMode.FAST, deadline=soon())
    assert promoted(beta, timeline=2) == 3
    assert beta.sql("SELECT count(*) FROM public.t") == [(1001,)]
    until = soon()
    while not (archive / "00000003.history").exists() and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.1))
    assert (archive / "00000003.history").exists()


@pytest.mark.parametrize("archive_read", [True, False])
def test_two_promotions_within_one_segment_leave_no_standby_behind(pair, tmp_path, pg_bindir, archive_read):
    """A standby that lacks a part of the first timeline cannot stream it: PostgreSQL has renamed its last file."""
    alpha, beta = pair
    archive = tmp_path / "archive"
    archive.mkdir()
    with member(tmp_path, "gamma", pg_bindir) as gamma:
        gamma.clone_of(alpha)
        stop_fast(gamma)
        beta.server.restart(with_archive(beta.standby_conf(alpha), archive), deadline=soon())
        alpha.sql("CREATE TABLE public.t ()")
        assert beta.caught_up(alpha)
        alpha.server.kill()
        promoted(beta)
        beta.sql("CREATE TABLE public.between ()")
        beta.server.kill()
        beta.server.start(replace(with_archive(beta.standby_conf(alpha), archive), upstream=None), deadline=soon())
        promoted(beta)
        conf = with_archive(gamma.standby_conf(beta), archive)
        if archive_read:
            gamma.server.start(conf, deadline=soon())
            assert gamma.caught_up(beta)
            return
        gamma.server.start(replace(conf, postgresql={**conf.postgresql, "recovery_conf": {}}), deadline=soon())
        until, found = soon(), ""
        while not found and CLOCK.now() < until:
            found = gamma.server.missing_wal(beta.upstream(), gamma.look().lsn, Seconds(60))
            CLOCK.sleep(Seconds(0.1))
        assert found


def test_a_standby_that_follows_by_the_archive_alone_gets_the_clusters_timelines(pair, tmp_path):
    alpha, beta = pair
    archive = tmp_path / "archive"
    archive.mkdir()
    alone = replace(with_archive(beta.standby_conf(alpha), archive), upstream=None, timelines=FIRST, archive_timeline=1)
    beta.server.restart(alone, deadline=soon())
    alpha.server.restart(with_archive(alpha.primary_conf(), archive), deadline=soon())
    alpha.server.stop(StopMode.FAST, deadline=soon())
    alpha.server.start(replace(with_archive(alpha.standby_conf(beta), archive), upstream=None), deadline=soon())
    assert promoted(alpha) == 2
    alpha.sql("CREATE TABLE public.t AS SELECT 1")
    alpha.sql("SELECT pg_switch_wal()")
    line = alpha.server.timeline_history(2)
    beta.server.write_conf(replace(alone, timelines=KnownTimelines(line, 2), archive_timeline=2), reload=True)
    until = soon()
    while beta.look().timeline != 2 and CLOCK.now() < until:
        CLOCK.sleep(Seconds(0.1))
    assert beta.look().timeline == 2


@pytest.mark.parametrize("at_once", [True, False])
def test_two_logs_with_one_number_are_told_apart(pair, at_once):
    """Promoted apart from the same position, or from two."""
    alpha, beta = pair
    alpha.sql("CREATE TABLE public.first AS SELECT 1")
    assert beta.caught_up(alpha)
    alpha.server.stop(StopMode.FAST, deadline=soon())
    if not at_once:
        alpha.server.start(alpha.primary_conf(), deadline=soon())
        stop_fast(beta)
        alpha.sql("CREATE TABLE public.t AS SELECT 1")
        alpha.server.stop(StopMode.FAST, deadline=soon())
        beta.server.start(replace(beta.standby_conf(alpha), upstream=None), deadline=soon())
    assert promoted(beta) == 2
    same = alpha.server.upstream_history(beta.upstream(), Seconds(60))
    assert same.parted is None
    alpha.server.start(replace(alpha.standby_conf(beta), upstream=None), deadline=soon())
    assert promoted(alpha) == 2
    switches = [one.server.timeline_history(2).switches[-1].lsn for one in pair]
    assert (switches[0] == switches[1]) is at_once
    for ask, answer in (pair, reversed(pair)):
        assert ask.server.upstream_history(answer.upstream(), Seconds(60)).parted is Parting.UNSEEN
    stop_fast(alpha)
    assert alpha.look_until(Phase.DOWN).control.last_timeline == 2
    assert alpha.server.upstream_history(beta.upstream(), Seconds(60)).parted is Parting.UNSEEN


def test_a_standby_that_is_ahead_of_the_primary_on_its_timeline_has_diverged(pair, tmp_path):
    """The primary was put back to an earlier copy."""
    alpha, beta = pair
    data = alpha.section.data_dir
    stop_fast(alpha)
    shutil.copytree(data, tmp_path / "copy")
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    for number in range(3):  # into a segment that the copy lacks
        alpha.sql("SELECT pg_switch_wal()")
        alpha.sql(f"CREATE TABLE public.t{number} ()")
    assert beta.caught_up(alpha)

    def parted():
        return beta.server.upstream_history(alpha.upstream(), Seconds(60), replayed=beta.look().replay_lsn).parted

    assert parted() is None
    stop_fast(alpha)
    shutil.rmtree(data)
    shutil.move(tmp_path / "copy", data)
    beta.server.restart(replace(beta.standby_conf(alpha), upstream=None), deadline=soon())
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert parted() is Parting.UNSEEN


def test_a_standby_of_the_new_leader_has_its_log(pair):
    """Right after the promotion, and once it has replayed a checkpoint there."""
    alpha, beta = pair
    alpha.server.stop(StopMode.FAST, deadline=soon())
    assert promoted(beta) == 2
    alpha.server.start(alpha.standby_conf(beta), deadline=soon())
    assert alpha.caught_up(beta)
    assert alpha.server.upstream_history(beta.upstream(), Seconds(60)).parted is None
    beta.sql("CREATE TABLE public.t AS SELECT 1")
    beta.sql("CHECKPOINT")
    assert alpha.caught_up(beta)
    alpha.sql("CHECKPOINT")
    assert alpha.server.upstream_history(beta.upstream(), Seconds(60)).parted is None


@pytest.mark.parametrize(
    "how",
    [
        "crashed",
        pytest.param("replay was paused", marks=pytest.mark.slow),
        pytest.param("started again", marks=pytest.mark.slow),
        pytest.param("started again, and records end alike", marks=pytest.mark.slow),
        "started again, WAL switch",
    ],
)
def test_a_standby_that_had_more_than_the_new_leader_is_rewound(pair, tmp_path, pg_bindir, how):
    """It would replay its own WAL beyond the switch point, and receive nothing ever after."""
    alpha, beta = pair
    with member(tmp_path, "gamma", pg_bindir) as gamma:
        gamma.clone_of(alpha)
        alpha.sql("CREATE TABLE public.t AS SELECT 1 AS i")
        assert beta.caught_up(alpha)
        if how == "replay was paused":
            beta.sql("SELECT pg_wal_replay_pause()")
        assert gamma.caught_up(alpha)
        stop_fast(gamma)
        if how.endswith("alike"):  # beyond the page images that a promoted server writes, and far from a page header
            write_up_to(alpha, (alpha.look().lsn // 8192 + 16) * 8192 + 2048)
        alpha.sql("INSERT INTO public.t SELECT generate_series(1, 5)")
        if how.endswith("switch"):
            alpha.sql("SELECT pg_switch_wal()")
        goal, until = alpha.look().lsn, soon()
        while beta.look().lsn < goal and CLOCK.now() < until:
            CLOCK.sleep(Seconds(0.02))
        if how == "replay was paused":
            stop_fast(beta)
        beta.server.kill()
        alpha.server.kill()
        gamma.server.start(replace(gamma.standby_conf(alpha), upstream=None), deadline=soon())
        assert promoted(gamma) == 2
        down = beta.look_until(Phase.DOWN)
        if how.endswith("alike"):
            write_up_to(gamma, down.wal_end.lsn)
        if how.endswith("switch"):  # as archive_timeout does on both
            gamma.sql("SELECT pg_switch_wal()")
        gamma.sql("INSERT INTO public.t SELECT generate_series(1, 100)")
        switch = gamma.server.timeline_history(2).switches[-1].lsn
        assert down.control.minimum_recovery_lsn <= switch < down.wal_end.lsn
        if how.startswith("started again"):
            start_with_history(beta, beta.standby_conf(gamma), gamma.server.timeline_history(2))
            until = soon()
            while not (found := history(beta, gamma)).parted and CLOCK.now() < until:
                CLOCK.sleep(Seconds(0.1))
            assert found.parted is Parting.SEEN_BY_REWIND
        beta.server.rewind(gamma.upstream(), beta.standby_conf(gamma))
        beta.server.start(beta.standby_conf(gamma), deadline=soon())
        assert beta.caught_up(gamma)
        assert history(beta, gamma).parted is None
        assert beta.sql("SELECT count(*) FROM public.t") == [(101,)]


def fail_over(alpha, beta, *, segments_ahead):
    """Loses alpha with WAL that beta lacks, and promotes beta. Returns what the DCS then knows of the timelines."""
    alpha.sql("CREATE TABLE public.t AS SELECT 1 AS i")
    assert beta.caught_up(alpha)
    beta.server.restart(replace(beta.standby_conf(alpha), upstream=None), deadline=soon())
    for _ in range(segments_ahead):
        alpha.sql("SELECT pg_switch_wal()")
        alpha.sql("INSERT INTO public.t VALUES (2)")
    alpha.sql("INSERT INTO public.t SELECT generate_series(1, 2000)")
    alpha.server.kill()
    assert promoted(beta) == 2
    beta.sql("INSERT INTO public.t VALUES (3)")
    return KnownTimelines(beta.server.timeline_history(2), 2)


def start_with_history(one, conf, history):
    """Starts it as another program would, with a history file from the archive whatever its own WAL is."""
    (Path(one.section.data_dir) / "pg_wal" / f"{history.timeline:08X}.history").write_text(timelines.show(history))
    with mock.patch.object(cluster_timelines, "write_history_files"):
        one.server.start(conf, deadline=soon())


def parents(one):
    return [switch.timeline for switch in one.server.timeline_history(one.look().timeline).switches]


def test_a_crashed_primary_does_not_head_for_the_timeline_of_its_lost_successor(pair):
    """Its last checkpoint lies before the switch point, and its WAL ends after it."""
    alpha, beta = pair
    known = fail_over(alpha, beta, segments_ahead=0)
    beta.server.kill()
    alpha.server.start(replace(alpha.standby_conf(beta), upstream=None, timelines=known), deadline=soon())
    assert alpha.server.history_to_restart_with(alpha.look().lsn) is None
    assert (promoted(alpha, timeline=3), parents(alpha)) == (3, [1])
    beta.server.rewind(alpha.upstream(), beta.standby_conf(alpha))
    beta.server.start(beta.standby_conf(alpha), deadline=soon())
    assert beta.caught_up(alpha)
    assert beta.sql("SELECT count(*) FROM public.t") == [(2001,)]


def test_what_is_given_up_is_counted_across_a_segment_that_a_promotion_has_renamed(pair, tmp_path):
    alpha, beta = pair
    (tmp_path / "archive").mkdir()
    fail_over(alpha, beta, segments_ahead=0)
    alone = replace(with_archive(alpha.standby_conf(beta), tmp_path / "archive"), upstream=None)
    alpha.server.start(alone, deadline=soon())
    assert promoted(alpha, timeline=3) == 3
    alpha.sql("INSERT INTO public.t VALUES (4)")
    alpha.sql("CHECKPOINT")
    assert alpha.server.own_wal(beta.upstream(), Seconds(60)).commits == 2


@pytest.mark.parametrize("segments_ahead", [0, 2])
def test_a_false_history_of_another_program_is_seen_through(pair, segments_ahead):
    """The leader has no segment of the timeline that its history claims to have gone through."""
    alpha, beta = pair
    known = fail_over(alpha, beta, segments_ahead=segments_ahead)
    beta.server.kill()
    start_with_history(alpha, replace(alpha.standby_conf(beta), upstream=None), known.history)
    assert alpha.server.history_to_restart_with(alpha.look().lsn) == TimelineHistory(1)
    assert (promoted(alpha), parents(alpha)) == (3, [1, 2])
    assert beta.server.upstream_history(alpha.upstream(), Seconds(60)).parted is Parting.UNSEEN


def test_wal_that_differs_only_after_the_last_checkpoint_is_told_apart(pair, tmp_path):
    """The primary was put back to an earlier copy, and has overtaken its stopped standby since."""
    alpha, beta = pair
    data = alpha.section.data_dir
    stop_fast(alpha)
    shutil.copytree(data, tmp_path / "copy")
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    alpha.sql("CREATE TABLE public.lost ()")
    assert beta.caught_up(alpha)
    beta.server.kill()
    assert beta.server.upstream_history(alpha.upstream(), Seconds(60)).parted is None
    stop_fast(alpha)
    shutil.rmtree(data)
    shutil.move(tmp_path / "copy", data)
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 5000)")
    assert alpha.look().lsn > beta.look_until(Phase.DOWN).wal_end.lsn
    assert beta.server.upstream_history(alpha.upstream(), Seconds(60)).parted is Parting.UNSEEN


def write_up_to(one, end):
    """Writes records of 56 and 64 bytes, the last of which ends there."""
    one.sql(f"""DO $$ DECLARE room bigint; BEGIN LOOP
        room := '{lsns.show(end)}' - pg_current_wal_insert_lsn();
        EXIT WHEN room = 0;
        ASSERT room > 0;
        PERFORM pg_logical_emit_message(false, '', repeat('x', CASE WHEN mod(room, 56) = 0 THEN 0 ELSE 8 END));
    END LOOP; END $$""")


def history(one, upstream):
    return one.server.upstream_history(upstream.upstream(), Seconds(60), replayed=one.look().replay_lsn)
