"""Sites are spelt in the DCS and in `GET /cluster` as Patroni spells them after 4.1."""

import json
from datetime import UTC, datetime

from pgctl.model.documents import cluster_documents
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.rest import documents as rest_documents


def test_the_site_stands_beside_the_role_and_only_if_there_is_one():
    member = cluster_documents.read_member("a", '{"state":"running","role":"replica","site":"dc1"}')
    assert member.site == "dc1"
    assert json.loads(cluster_documents.write_member(member)) == {"state": "running", "role": "replica", "site": "dc1"}
    assert "site" not in cluster_documents.write_member(member._replace(site=None))
    listed = rest_documents.write_cluster(Cluster("prod", members=(member, member._replace(name="b", site=None))))["members"]
    assert [each.get("site", "absent") for each in listed] == ["dc1", "absent"]


def test_a_request_has_a_site_only_without_a_member():
    request = cluster_documents.read_failover_request('{"leader":"a","site":"dc2"}')
    assert request == FailoverRequest("a", site="dc2")
    assert json.loads(cluster_documents.write_failover_request(request)) == {"leader": "a", "site": "dc2"}
    assert cluster_documents.read_failover_request('{"leader":"a","member":"b","site":"dc2"}') == FailoverRequest("a", "b")


def test_a_scheduled_switchover_names_its_site():
    request = FailoverRequest("a", scheduled_at=datetime(2030, 1, 1, tzinfo=UTC), site="dc2")
    assert (
        rest_documents.write_cluster(Cluster("prod", failover_request=request))["scheduled_switchover"]["to"] == "site dc2"
    )


def test_the_status_has_the_site_of_the_leader_only_if_there_is_one():
    status = cluster_documents.read_status('{"optime":7,"current_site":"dc1"}')
    assert json.loads(cluster_documents.write_status(status)) == {"optime": 7, "current_site": "dc1"}
    assert cluster_documents.write_status(cluster_documents.read_status('{"optime":7,"current_site":[]}')) == '{"optime":7}'
