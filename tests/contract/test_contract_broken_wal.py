"""WAL that pg_resetwal has discarded on a primary, or that a power cut has truncated on a standby."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.model.server import agent_files
from pgctl.model.server.server_config import StopMode
from pgctl.model.wal.timelines import Parting
from pgctl.postgresql.process import missing_wal
from pgctl.postgresql.wal import resets, same_log, segments, upstream_queries
from pgctl.postgresql.wal.upstream_queries import Refused
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.agent.jobs import data_upgrade
from tests.contract.pg_fixtures import DYNAMIC, archiving_to, member, soon, stop_fast
from tests.contract.services import PATIENCE, wait_for

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

LITTLE_WAL = {**DYNAMIC, "parameters": {**DYNAMIC["parameters"], "wal_keep_size": "16MB"}}


@pytest.fixture
def pair(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha.bootstrap(postgresql=LITTLE_WAL))
        alpha.sql("CREATE TABLE public.t AS SELECT generate_series(1, 100) AS n")
        assert beta.caught_up(alpha)
        yield alpha, beta


def wal_files(one):
    directory = Path(one.section.data_dir, "pg_wal")
    return [directory / name for name in segments.names_in(directory)]


def reset(primary, **parameters):
    primary.server.stop(StopMode.IMMEDIATE, deadline=soon())
    subprocess.run([f"{primary.section.bin_dir}/pg_resetwal", "-f", primary.section.data_dir], check=True)
    settings = {**LITTLE_WAL, "parameters": {**LITTLE_WAL["parameters"], **parameters}}
    primary.server.start(primary.primary_conf(postgresql=settings), deadline=soon())


def recycle_wal(primary):
    ((current,),) = primary.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
    for number in range(3):
        primary.sql(f"CREATE TABLE public.t{number} ()")
        primary.sql("SELECT pg_switch_wal()")
    primary.sql("CHECKPOINT")
    assert wal_files(primary)[0].name > current


def detach(standby, primary):
    stop_fast(standby)
    wait_for(lambda: primary.sql("SELECT active FROM pg_replication_slots") == [(False,)], what="the slot to be free")


def parting(standby, primary):
    return standby.server.upstream_history(primary.upstream(), Seconds(PATIENCE)).parted


def missing(standby, primary):
    return standby.server.missing_wal(primary.upstream(), standby.look().lsn, Seconds(PATIENCE))


def test_a_reset_is_seen_without_the_primarys_agent_and_never_counts_as_missing_wal(pair, monkeypatch):
    alpha, beta = pair
    reset(alpha)
    Path(alpha.section.data_dir, agent_files.WAL_RESET.name).unlink(missing_ok=True)
    assert parting(beta, alpha) is Parting.WAL_RESET
    monkeypatch.setattr(missing_wal, "_is_startup_sleeping", lambda *_: True)
    assert missing(beta, alpha) == ""
    alpha.sql("REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) FROM rewinder")
    with pytest.raises(ServerError, match="permission denied"):
        missing(beta, alpha)
    assert parting(beta, alpha) is None  # the primary's commits may be waiting for this standby
    Path(beta.section.data_dir, agent_files.HELD_BACK.name).touch()  # only a comparison that has ended may lift this
    with pytest.raises(ServerError, match="permission denied"):
        parting(beta, alpha)


@pytest.mark.parametrize("module, step", [(resets, "_remote_reset_position"), (same_log, "_read_remote")])
def test_a_primary_that_dies_during_the_comparison_is_not_taken_for_the_same(pair, monkeypatch, module, step):
    alpha, beta = pair
    ask = getattr(module, step)
    monkeypatch.setattr(module, step, lambda *arguments: alpha.server.kill() or ask(*arguments))
    with pytest.raises(ServerError, match="could not connect"):
        parting(beta, alpha)


def test_only_a_refusal_that_would_be_repeated_ends_the_comparison(pair):
    alpha, beta = pair
    reset(alpha)
    instance = beta.server.configured()

    def failure(sql, instance=instance):
        with pytest.raises(ServerError) as raised:
            upstream_queries.rows(instance, alpha.upstream(), sql, None, soon())
        return raised.value

    assert not isinstance(failure("SELECT pg_terminate_backend(pg_backend_pid())"), Refused)
    for password in ("wrong", ""):
        section = replace(instance.section, rewind=instance.section.rewind._replace(password=password))
        assert isinstance(failure("SELECT 1", replace(instance, section=section)), Refused)
    alpha.sql("ALTER ROLE rewinder CONNECTION LIMIT 0")
    assert parting(beta, alpha) is Parting.WAL_RESET  # as the superuser
    section = replace(instance.section, superuser=instance.section.superuser._replace(password="wrong"))
    assert isinstance(failure("SELECT 1", replace(instance, section=section)), Refused)


def test_a_reset_is_still_seen_without_a_slot_and_after_a_failover(pair, tmp_path, pg_bindir):
    alpha, beta = pair
    detach(beta, alpha)
    alpha.sql("SELECT pg_drop_replication_slot('beta')")
    reset(alpha)
    alpha.look()
    recycle_wal(alpha)
    assert parting(beta, alpha) is Parting.WAL_RESET
    with member(tmp_path, "gamma", pg_bindir) as gamma:
        assert parting(gamma.clone_of(alpha), alpha) is None
        gamma.server.promote(deadline=soon(), point_of_no_return=lambda: True)
        assert parting(beta, gamma) is Parting.WAL_RESET


def test_an_archive_does_not_hide_a_reset(pair, tmp_path):
    alpha, beta = pair
    archive = tmp_path / "archive"
    archive.mkdir()
    detach(beta, alpha)
    reset(alpha, archive_mode="on", archive_command=archiving_to(archive))
    alpha.sql("SELECT pg_switch_wal()")
    wait_for(lambda: segments.names_in(archive), what="the first segment after the reset to be archived")
    beta.server.start(replace(beta.standby_conf(alpha), restore_command=f"cp {archive}/%f %p"), deadline=soon())
    assert parting(beta, alpha) is Parting.WAL_RESET


@pytest.mark.parametrize("has_run", [False, True], ids=["never started", "started since"])
def test_reset_data_cannot_follow_the_standby_that_took_over(pair, has_run):
    """The new WAL begins in the segment in which the standby is promoted, and so before the switch point."""
    alpha, beta = pair
    alpha.sql("CHECKPOINT")
    alpha.sql("SELECT pg_switch_wal()")
    alpha.sql("INSERT INTO public.t SELECT generate_series(1, 1000)")
    assert beta.caught_up(alpha)
    alpha.server.stop(StopMode.IMMEDIATE, deadline=soon())
    beta.server.promote(deadline=soon(), point_of_no_return=lambda: True)
    for path in wal_files(alpha):
        path.unlink()
    subprocess.run([f"{alpha.section.bin_dir}/pg_resetwal", "-f", alpha.section.data_dir], check=True)
    (first,) = wal_files(alpha)
    same_segment = Path(beta.section.data_dir, "pg_wal", first.name)
    if has_run:
        alpha.server.start(alpha.primary_conf(), deadline=soon())
        stop_fast(alpha)
        same_segment.rename(same_segment.with_suffix(".partial"))  # as a server does that archives
    else:
        same_segment.unlink()  # as it is recycled later
    assert parting(alpha, beta) is Parting.UNSEEN


def test_the_reset_of_an_upgrade_has_lost_nothing(pair):
    alpha, beta = pair
    stop_fast(alpha)
    stop_fast(beta)
    data_upgrade(alpha.server).begin_timeline(3, soon())
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert not resets.upstream_was_reset(beta.server.configured(), alpha.upstream(), beta.look().control, soon())


@pytest.mark.parametrize("slot", ["dropped", "invalidated"])
def test_a_standby_that_has_merely_fallen_behind_lacks_wal(pair, slot):
    alpha, beta = pair
    detach(beta, alpha)
    if slot == "dropped":
        alpha.sql("SELECT pg_drop_replication_slot('beta')")
    else:
        alpha.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0")
        alpha.server.restart(alpha.primary_conf(postgresql=LITTLE_WAL), deadline=soon())
    recycle_wal(alpha)
    beta.server.start(beta.standby_conf(alpha), deadline=soon())
    assert parting(beta, alpha) is None
    wait_for(lambda: missing(beta, alpha), what="the standby to name the WAL that it lacks")


@pytest.mark.parametrize("size", [0, 10000])
def test_a_standby_fetches_truncated_segments_again(pair, size):
    alpha, beta = pair
    beta.server.stop(StopMode.IMMEDIATE, deadline=soon())
    os.truncate(wal_files(beta)[-1], size)
    beta.server.start(beta.standby_conf(alpha), deadline=soon())
    assert {path.stat().st_size for path in wal_files(beta)} == {16 << 20}
    alpha.sql("INSERT INTO public.t VALUES (101)")
    assert beta.caught_up(alpha) and beta.sql("SELECT count(*) FROM public.t") == [(101,)]
