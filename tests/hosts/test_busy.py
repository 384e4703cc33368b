"""The leader renews its lease in time while 200 backends want the processors of its host."""

_SPIN = "DO $$ BEGIN LOOP END LOOP; END $$"


def test_a_busy_leader_keeps_its_lease(hosts):
    db1, db2, _ = hosts.start_cluster()
    since = db1.run("date +@%s")
    db1.run("cat >/tmp/spin.sql", stdin=_SPIN.encode())
    pgbench = "PGOPTIONS='-c statement_timeout=30s' runuser -u postgres -- pgbench -n -c 200 -f /tmp/spin.sql postgres"
    assert "statement timeout" in db1.run(f"cd / && {pgbench} 2>&1 | grep -m 1 ERROR")
    assert "WARNING: the lease" not in db1.run(f"journalctl --no-pager -u pgctl-agent --since {since}")
    assert db2.with_role("Leader") is db1
