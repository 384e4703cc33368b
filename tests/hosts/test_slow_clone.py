"""A join waits for a clone that takes longer than two minutes, as long as it advances."""

import time


def test_a_join_waits_for_a_slow_clone(hosts):
    db1, db2 = hosts.boot(2)
    db1.run(f"pgctl setup --yes --address {db1.address}")
    db1.run("pgctl edit-config --force -q -s postgresql.basebackup.max-rate=150k")
    line = db1.new_token()
    begun = time.monotonic()
    db2.join(line)
    assert time.monotonic() - begun > 135, "the clone was too fast to show anything: lower max-rate in this test"
