"""The second repository alone serves `pgctl setup --from-backup --copy`, and a host that joins."""


def test_the_second_repository_gives_a_copy_and_a_new_member(hosts):
    db1, db2, db3 = hosts.boot()
    hosts.install_packages("pgbackrest")
    db1.run(f"pgctl setup --yes --cluster shop --address {db1.address}")
    db1.sql(
        "create table kept as select generate_series(1, 1000) n;"
        "create subscription orders connection 'host=/nowhere' publication orders with (connect = false);"
        "alter subscription orders enable"
    )
    db1.run("install -d -o postgres /srv/near /srv/far && pgctl backup enable /srv/near")
    db1.run("PGCTL_PASSPHRASE=far pgctl backup enable --second /srv/far --retention 90d")
    assert "Backups 2: restorable from" in db1.attempt("pgctl status").stdout

    told = db2.run(f"PGCTL_PASSPHRASE=far pgctl setup --yes --from-backup /srv/far --copy --address {db2.address} 2>&1")
    assert "the subscription orders" in told and "to switch on" in told
    assert db2.sql("select subenabled, subslotname from pg_subscription") == "f|"
    assert db2.sql("show archive_command") == "/bin/true"
    assert f"backup_retention: {90 * 86400}" in db2.run("pgctl show-config")

    db1.run("rm -r /srv/near")
    db3.join(db1.new_token())
    assert "cloned from the second repository" in db3.run("journalctl --no-pager -u pgctl-agent")
