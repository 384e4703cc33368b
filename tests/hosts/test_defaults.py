"""What a new cluster begins with: replication, sizes, access, log, OOM scores, watchdog, and names that YAML misreads."""

import pytest
import yaml

from tests.hosts.machines import password_in
from tests.hosts.shell import Failed, log


def test_a_new_cluster_has_safe_defaults(hosts):
    db1, db2, _ = hosts.boot()
    db1.run("mknod /dev/watchdog c 1 3")
    db1.refuses("pgctl setup --yes --version 9", "PostgreSQL 9 is not installed")
    assert "shared_buffers" in db1.attempt("pgctl setup --dry-run").stdout
    hosts.set_up("--cluster 1.10 --name 01 --data-dir '/var/lib/postgresql/a #1'")
    db2.await_synchronous_standby()
    assert db2.sql("show cluster_name") == "1.10"
    assert db2.sql("show data_directory") == "/var/lib/postgresql/a #1"
    assert db1.sql("show archive_mode") == "on"
    assert db1.run("stat -c %U /dev/watchdog") == "postgres"
    assert db1.sql("select pg_read_file('/proc/self/oom_score_adj')::int") == "0"
    assert "PG_OOM_ADJUST_FILE" in db1.sql("create temp table e (line text); copy e from program 'env'; table e")
    assert db1.run("systemctl show -P OOMScoreAdjust pgctl-agent") == "-900"
    niceness = "ps -o nice= -p $({}) | tr -d ' ' | sort -u".format
    assert db1.run(niceness("systemctl show -P MainPID pgctl-agent")) == "-10"
    assert db1.run(niceness("pgrep -d, -x postgres")) == "0"
    with pytest.raises(Failed, match="division by zero"):
        db1.sql("select 1/0")
    db1.eventually("grep 'postgres@postgres ERROR' /var/log/postgresql/postgresql-1.10-*.log")

    check_access(hosts)
    check_harmful_settings(hosts)


def check_access(hosts):
    db1, db2, db3 = hosts
    log.info("only members log in as the superuser, and an application reaches only its database, with TLS")
    password = yaml.safe_load(db1.probe("cat /etc/pgctl/pgctl.yaml"))["postgresql"]["authentication"]["superuser"][
        "password"
    ]
    psql = f"psql -XAtc 'select 1' -h {db1.address}"
    hosts.client.refuses(f"PGPASSWORD={password} {psql} -U postgres", "client certificate")
    db2.run("pgctl query -c 'select 1' && echo 'select 1' | pgctl psql")

    as_shop = f"PGPASSWORD={password_in(db3.run('pgctl setup --yes --database shop'))} {psql} -U shop"
    hosts.client.run(f"{as_shop} shop")
    hosts.client.refuses(f"{as_shop} postgres", "no pg_hba.conf entry")
    hosts.client.refuses(f"PGSSLMODE=disable {as_shop} shop", "no pg_hba.conf entry")

    db3.run("pgctl setup --yes --database shop --network 198.51.100.0/24 && pgctl setup --yes --network 203.0.113.0/24")
    rules = "select count(*) from pg_hba_file_rules where address in ('198.51.100.0', '203.0.113.0')"
    assert db1.sql(rules) == "2"


def check_harmful_settings(hosts):
    db1, db2, _ = hosts
    log.info("settings that a member cannot live with are refused")
    db2.refuses("echo y | pgctl edit-config -p shared_buffers=4000GB", "too large for a host")
    db2.refuses("echo y | pgctl edit-config -s 'postgresql.pg_hba=[host all all all scram-sha-256]'", "lock out replication")
    db2.sql("alter system set timezone = 'Asia/Tokyo'; select pg_reload_conf()")
    db2.run("pgctl edit-config --force -q -p work_mem=2000GB")
    findings = db1.attempt("pgctl doctor").stdout
    assert "too little memory for work_mem" in findings
    assert "differ in timezone" in findings
