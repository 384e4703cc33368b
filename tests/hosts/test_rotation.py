"""`pgctl rotate` to its end: with the old secrets gone, the cluster fails over, and its former primary returns."""

from tests.hosts.shell import wait_for


def test_a_failover_works_after_both_rotations(hosts):
    db1, db2, _ = hosts.start_cluster()
    for secret in ("passwords", "ca"):
        db2.run(f"pgctl rotate {secret} --yes")
    db2.await_synchronous_standby()
    db1.sql("create table kept as select 42 n")

    db1.crash()
    wait_for("another leader", lambda: db2.with_role("Leader") not in (None, db1), every=1)
    leader = db2.with_role("Leader")
    wait_for("a commit", lambda: leader.sql("insert into kept values (43) returning n"), every=1)
    assert leader.sql("select min(n) from kept") == "42"

    db1.power()
    db1.await_healthy()
