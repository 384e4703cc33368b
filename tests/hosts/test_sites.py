"""Two servers and a witness in three sites, the loss of the primary's site, and a standby that lags on purpose."""

import json

from tests.hosts.shell import log, wait_for


def survived(host):
    """Returns for each site whether `pgctl status` says that the cluster survives its loss."""
    return {
        loss["site"]: loss["survived"] for loss in json.loads(host.attempt("pgctl status -f json").stdout).get("sites", ())
    }


def test_hosts_join_with_sites_tags_and_a_delay(hosts):
    db1, db2, db3, db4 = hosts.boot(4, one_network=True)
    db1.run(f"pgctl setup --yes --address {db1.address} --site East")
    db1.sql("create table kept as select 42 n")
    db2.join(db1.new_token(), "--site west --tag failover_priority=2")
    log.info("a second run of setup corrects the site")
    db1.run("pgctl setup --yes --site east")
    db3.is_witness = True
    db3.refuses(db3.join_command(db1.new_token(), "--delay 1h"), "a witness has no server")
    db3.join(db1.new_token(), "--site north")
    wait_for("three sites that may be lost", lambda: survived(db1) == {"east": True, "north": True, "west": True}, every=1)
    db1.run("pgctl status && pgctl list")

    log.info("the primary's site is lost")
    db1.crash()
    wait_for("db2 to accept writes", lambda: db2.sql("insert into kept values (43) returning n"), every=1)
    db1.power()
    db2.await_healthy()
    db2.run("pgctl switchover --site east --force")
    assert db1.sql("select pg_is_in_recovery()") == "f"

    log.info("a delayed standby joins through db2, and inherits neither its site nor its tag")
    db4.join(db2.new_token(), "--site south --delay 1h --tag purpose=undo")
    tags = {"nofailover": True, "nosync": True, "noloadbalance": True, "purpose": "undo"}
    assert [(row["Site"], row["Tags"]) for row in json.loads(db4.run("pgctl list -f json")) if row["Member"] == "db4"] == [
        ("south", tags)
    ]
    assert db4.sql("show recovery_min_apply_delay") == "1h"
    db1.sql("delete from kept")
    wait_for("db2 to replay that", lambda: db2.sql("select count(*) from kept") == "0")
    assert db4.sql("select sum(n) from kept") == "85"
    db1.eventually("pgctl status")
