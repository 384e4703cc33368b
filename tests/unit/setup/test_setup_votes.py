"""What may fail, by the votes that etcd has."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from pgctl.cli.doctor import checks
from pgctl.model.members.member import Member, MemberName
from pgctl.model.reports.etcd_status import EtcdStatus, describe, describe_tolerance, host_report
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import StoreUnreachable
from pgctl.verdict.reading import Certificate, LocalAgent, Reading

CA = "/etc/pgctl/ca.crt"


def votes(count, silent=0):
    return tuple(EtcdStatus(f"db{n}", "https://x:2379", "timed out" if n <= silent else "") for n in range(1, count + 1))


@pytest.mark.parametrize(
    ("count", "silent", "text"),
    [
        (1, 0, "1 member, none may fail"),
        (2, 0, "2 members, none may fail"),
        (3, 0, "3 members, any one may fail"),
        (3, 1, "3 members, db1 is unreachable, no other may fail"),
        (4, 0, "4 members, any one may fail"),
        (5, 0, "5 members, any 2 may fail"),
        (5, 1, "5 members, db1 is unreachable, any one may fail"),
        (5, 2, "5 members, db1, db2 are unreachable, no other may fail"),
    ],
)
def test_more_than_half_have_to_answer(count, silent, text):
    assert describe_tolerance(votes(count, silent)) == text


def test_what_runs_there_is_told_with_the_votes():
    older = votes(1)[0]._replace(version="3.4.23", size=20480)
    newer = votes(1)[0]._replace(version="3.5.16", size=1024**2)
    assert describe([older]) == "etcd 3.4.23: 1 member, none may fail; 20 kB of data"
    assert describe([older, newer, newer]) == "etcd 3.4.23 and 3.5.16: 3 members, any one may fail; 1 MB of data"
    assert describe(votes(3, 1)) == "etcd: 3 members, db1 is unreachable, no other may fail"


def test_doctor_knows_the_way_on_when_most_votes_are_lost():
    now = datetime(2030, 1, 1, tzinfo=UTC)
    reading = Reading("prod", now, store_error=StoreUnreachable("etcd does not answer"))
    hosts = [
        LocalAgent("", "prod", "db1", (), (Certificate("etcd3.cacert", path, now + timedelta(900)),)) for path in ("/x", CA)
    ]
    remedies = [checks.findings(replace(reading, host=host))[0].remedy for host in hosts]
    assert ["setup.md#permanent-loss-of-quorum" in remedy for remedy in remedies] == [False, True]
    early = StoreUnreachable("etcd does not answer", detail="certificate not accepted (certificate is not yet valid)")
    (finding, *_) = checks.findings(replace(reading, host=hosts[1], store_error=early))
    assert "set the clock of this host" in finding.remedy


@pytest.mark.parametrize(
    ("found", "problems"),
    [
        (votes(1), []),
        (votes(2), ["etcd has only two members, so neither may fail"]),
        (votes(3), []),
        (votes(3, 1), ["etcd on db1 is unreachable"]),
        ((votes(1)[0]._replace(size=3 * 1024**3 // 2 + 1),), ["etcd is nearly full"]),
    ],
)
def test_doctor_names_what_makes_the_dcs_fragile(found, problems):
    reading = Reading("prod", datetime(2030, 1, 1, tzinfo=UTC), etcd_members=found)
    assert [finding.problem for finding in checks.findings(reading) if finding.check == "vote"] == problems


@pytest.mark.parametrize(
    ("found", "remedy"),
    [
        (votes(1), "run `pgctl token new` here, and the line that it prints on each of them"),
        (votes(2), "run `pgctl token new` here, and the line that it prints on db3"),
        (votes(3), None),
    ],
)
def test_doctor_knows_which_hosts_lack_a_vote(found, remedy):
    cluster = Cluster("prod", members=tuple(Member(MemberName(f"db{n}")) for n in (1, 2, 3)))
    reading = Reading("prod", datetime(2030, 1, 1, tzinfo=UTC), cluster, etcd_members=found)
    remedies = [finding.remedy for finding in checks.findings(reading) if finding.check == "vote"]
    assert remedies == ([remedy] if remedy else [])


def running(*versions):
    return tuple(EtcdStatus(f"db{n}", "", "" if each else "timed out", each) for n, each in enumerate(versions, 1))


@pytest.mark.parametrize(
    ("versions", "installed", "problem"),
    [
        (("3.4.23", "3.4.23", "3.4.23"), "3.5.16", ""),
        (("3.4.23", "3.5.16", "3.5.16"), "3.5.16", ""),
        (("3.4.23", "3.4.23", ""), "3.5.16", "etcd on db3 is unreachable"),
        (("3.4.23", "3.4.23", "3.4.23"), "3.6.1", "install 3.5 first"),
        (("3.5.16", "3.5.16", "3.4.23"), "3.6.1", "3.4.23 runs on db3, and etcd 3.6.1 cannot follow it: install 3.5 first"),
        (("3.5.16", "3.4.23", "3.4.23"), "3.4.23", "cannot replace the newer 3.5.16"),
        (("3.5.16", "3.5.16", "3.5.16"), "3.5.9", ""),
        (("3.5.32", "3.5.31", "3.5.33"), "3.6.1", "3.5.31 runs on db2, and etcd 3.6.1 cannot follow it: install 3.5.32 or"),
        (("3.5.32", "3.6.1", "3.5.33"), "3.6.1", ""),
        (("3.6.11", "3.6.10", "3.6.11"), "3.7.0", "install 3.6.11 or"),
        (("3.6.11", "3.7.0", "3.6.12"), "3.7.0", ""),
    ],
)
def test_etcd_takes_one_minor_version_at_a_time_and_none_back(versions, installed, problem):
    found = host_report(running(*versions), "db1", installed)
    assert problem in found.problem and bool(problem) == bool(found.problem)
    assert (found.installed, found.running) == (installed, versions[0])


def test_who_has_a_vote_and_an_older_etcd_is_named():
    assert host_report(running("3.5.16", "3.5.9", "3.4.23"), "db1", "3.5.16").older == ("db3",)


def test_etcd_3_6_waits_for_a_snapshot():
    voters = running("3.5.32", "3.5.32", "3.6.1")
    assert "no snapshot yet" in host_report(voters, "db1", "3.6.1", has_snapshot=False).problem
    assert not host_report(voters, "db3", "3.6.1", has_snapshot=False).problem
    assert not host_report(voters, "db1", "3.5.33", has_snapshot=False).problem
