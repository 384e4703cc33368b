"""An upgrade is refused while pgBackRest does not know the new version."""

from types import SimpleNamespace

from pgctl.upgrade.cli import hosts
from pgctl.upgrade.host_report import HostReport


def test_only_a_version_that_archives_and_is_too_old_is_reported():
    equipped = {name: HostReport(pgbackrest=version) for name, version in (("a", "2.45"), ("b", "2.55.1"), ("c", ""))}
    (fact,) = hosts.outdated_pgbackrest(SimpleNamespace(hosts_with_binaries=equipped, to=17))
    assert fact.member == "a" and "2.53.1" in fact.remedy
