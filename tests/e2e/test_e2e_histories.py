"""Two clusters with the same data and one repository: a restore gets the history of the one that is the service."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from pgctl.backup import repository as repositories
from tests.e2e.backups import LONG, NEWEST, archive_all, backup, listing, own_directory, settings, state
from tests.e2e.cluster import STEADY
from tests.e2e.pair_backups import Sites
from tests.e2e.pairs import await_ready, paired, succeeds, tell, verdict

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")]

_NEWEST = pytest.param(NEWEST, marks=[pytest.mark.slow, pytest.mark.skipif(not NEWEST, reason="make services")])


@pytest.fixture(params=[None, _NEWEST], ids=["installed", "newest"])
def sites(request, tmp_path, monkeypatch):
    if request.param:
        monkeypatch.setenv("PATH", f"{Path(request.param).resolve().parent}{os.pathsep}{os.environ['PATH']}")
    with paired(tmp_path, {**STEADY, **settings()}) as both:
        yield Sites(*both, tmp_path)


def write_and_archive(cluster, what):
    tell(cluster, what)
    archive_all(cluster)


def test_only_the_owner_writes_to_the_repository(sites):
    main, stray = sites.main, sites.standby
    succeeds(main, "unpair", "--yes")
    listing(main)
    succeeds(stray, "promote-cluster", "--force")
    stray.wait("it knows the owner", lambda: state(stray).displaced_by)
    assert "another cluster owns it" in backup(stray, "now", code=1)
    assert not list(sites.repository.rglob("00000002*"))

    write_and_archive(main, "main")
    assert "--take-over" in backup(stray, "enable", *sites.named, code=1)
    backup(stray, "enable", *sites.named, "--take-over")
    write_and_archive(stray, "stray")
    assert listing(main, code=1)["restorable_from"] is None

    # That was a mistake, and leaves a higher timeline.
    backup(main, "enable", *sites.named, "--take-over")
    write_and_archive(main, "later")
    main.wait("status names the option", lambda: "needs --target-timeline=1" in verdict(main)["lines"]["Backups"])
    assert sites.by_pgctl() == sites.by_pgbackrest(*listing(main)["restore_options"]) == {"main", "later"}


@pytest.mark.slow
def test_the_other_site_skips_a_timeline_that_a_drill_has_left(sites, tmp_path):
    (history := tmp_path / "00000002.history").write_text("1\t0/3000000\tno recovery target specified\n")
    subprocess.run([*repositories.base_command(own_directory(sites.main, "pg1")), "archive-push", history], check=True)
    listing(sites.main)
    assert "on timeline 4" in succeeds(sites.main, "switchover", "--to-cluster", sites.standby.read().scope, "--yes")
    write_and_archive(sites.standby, "later")


@pytest.mark.slow
def test_a_repository_of_an_earlier_release_is_repaired(sites):
    main, stray = sites.main, sites.standby
    succeeds(main, "unpair", "--yes")
    listing(main)
    succeeds(stray, "promote-cluster", "--force")
    backup(stray, "enable", *sites.named, "--take-over")
    write_and_archive(stray, "stray")
    stray.lose_host("dr1")
    listing(main, code=1)
    assert "a rebuild would not restore this cluster's timeline 1" in backup(main, "verify", code=1)

    for record in sites.repository.rglob("*.record"):
        record.unlink()
    main.wait("it writes again", lambda: not state(main).displaced_by, LONG)
    main.wait("its own backup is the newest", lambda: state(main).restore_options == "--target-timeline=1", LONG)
    write_and_archive(main, "main")
    backup(main, "verify")
    assert (sites.by_pgctl(), sites.by_pgctl("--timeline", 2)) == ({"main"}, {"stray"})

    # The next timeline comes after the other cluster's, so pgBackRest's defaults are right again.
    ((now,),) = main.query("pg1", "SELECT now()::text")
    write_and_archive(main, "undone")
    backup(main, "now")
    assert main.pgctl("recover", "--to", now, "--force", timeout=LONG).returncode == 0
    main.wait("no option is needed", lambda: state(main).highest_timeline > 2 and not state(main).restore_options, LONG)
    assert sites.by_pgctl() == sites.by_pgbackrest() == {"main"}


@pytest.mark.slow
def test_restores_follow_skipped_timelines_and_the_other_site(sites):
    main, standby = sites.main, sites.standby
    main.raw_put("promotion", '{"timeline": 4, "member": "gone"}')
    for old, new in (main, standby), (standby, main):
        await_ready(old)
        succeeds(old, "switchover", "--to-cluster", new.plan.scope, "--yes")
        write_and_archive(new, new.names[0])
        assert listing(new)["restore_options"] == []
        assert new.query(new.names[0], "SELECT failed_count FROM pg_stat_archiver") == [(0,)]
    assert state(main).highest_timeline == 5
    assert sites.by_pgctl() == sites.by_pgbackrest() == {"dr1", "pg1"}
