"""`status` opens sessions in only a few of many databases, and says so. `doctor` tries all."""

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

COUNT = 300
# Only their rows are made, which is quick. A trial takes such a database for one that was just dropped.
ADD_DATABASES = f"""
INSERT INTO pg_database
SELECT (jsonb_populate_record(d, jsonb_build_object('oid', 900000 + n, 'datname', 'tenant' || n))).*
FROM pg_database d, generate_series(1, {COUNT}) n WHERE datname = 'postgres'"""


def test_status_leaves_most_databases_to_doctor(build) -> None:
    cluster = build({}, nodes=1).start()
    leader = cluster.wait_leader()

    def report():
        return cluster.api_document(leader, "/patroni?detail=true")["pgctl"]

    def are_all_tried():
        now = report()
        return now.get("failed_trials") == [] and not now.get("untried_databases") and not now.get("trials_left")

    cluster.wait("the trials after the start are over", are_all_tried)
    cluster.query(leader, ADD_DATABASES)
    cluster.wait("status reports them", lambda: "not checked, so their state is unknown" in cluster.pgctl("status").stdout)
    cluster.wait("its trials are over", lambda: not report().get("trials_under_way"))
    assert COUNT / 2 < report()["untried_databases"] < COUNT
    cluster.pgctl("doctor")
    cluster.wait("all are tried", are_all_tried)
    assert "Databases:" not in cluster.pgctl("status").stdout
