"""What `status` says of a DCS that answers and accepts no writes."""

from pgctl.model.stored.cluster import Alarm
from pgctl.verdict import judge
from tests.unit.agent import site
from tests.unit.verdict.readings import healthy, read

REFUSED = {"quotes": [{"subject": "dcs", "message": "Consul refused the request", "hint": "Check consul.token."}]}
FULL = (Alarm("etcd is full", "defragment it"),)


def findings(verdict):
    return [(finding.problem, finding.remedy) for finding in verdict.needs_person]


def test_the_refusal_is_named_once_with_its_remedy_and_rules_out_a_failover():
    verdict = judge.judge(read(healthy(), own=dict.fromkeys("abc", REFUSED)))
    assert findings(verdict) == [("the DCS accepts no writes from a, b and c", "Check consul.token.")]
    assert verdict.failover[0] == "not possible: the DCS accepts no writes from b and c"


def test_an_alarm_says_it_all():
    verdict = judge.judge(read(healthy(alarms=FULL), own=dict.fromkeys("abc", REFUSED)))
    assert findings(verdict) == [("etcd is full", "defragment it")]
    assert verdict.failover[0] == "not possible: etcd is full"


def test_a_standby_that_may_not_write_is_no_candidate():
    assert judge.judge(read(healthy(), own={"b": REFUSED})).failover.candidates == ("c",)


def test_nobody_is_sent_to_check_the_network_or_to_promote_a_standby():
    cluster = site.cluster("a", "b", "c", leader=None, alarms=FULL)
    assert ("the cluster has no leader", "make the DCS accept writes again") in findings(judge.judge(read(cluster)))
