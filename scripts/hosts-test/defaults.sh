# What a new cluster begins with: replication, sizes, access, log, OOM scores, watchdog, and names that YAML would misread.
boot
on 1 mknod /dev/watchdog c 1 3
refused "PostgreSQL 9 is not installed" on 1 "pgctl setup --yes --version 9"
on 1 pgctl setup --dry-run | grep shared_buffers
set_up "--cluster 1.10 --name 01 --data-dir '/var/lib/postgresql/a #1'"
await on 2 "pgctl list | grep -C 9 'Sync Standby'"
is "the cluster's name" "$(sql 2 'show cluster_name')" 1.10
is "the data directory" "$(sql 2 'show data_directory')" "/var/lib/postgresql/a #1"
is "archive_mode" "$(sql 1 'show archive_mode')" on
is "the watchdog's owner" "$(on 1 stat -c %U /dev/watchdog)" postgres
is "the OOM score of a backend" "$(sql 1 "select pg_read_file('/proc/self/oom_score_adj')::int")" 0
sql 1 "create temp table e (line text); copy e from program 'env'; table e" | grep PG_OOM_ADJUST_FILE
is "that of the agent's unit" "$(on 1 systemctl show -P OOMScoreAdjust pgctl-agent)" -900
refused "division by zero" sql 1 'select 1/0'
await on 1 "grep 'postgres@postgres ERROR' /var/log/postgresql/postgresql-1.10-*.log"

say "only members log in as the superuser, and an application reaches only its database, with TLS"
password=$(on 1 "sed -n 's/.*superuser: .*password: \"\?\([^\",]*\).*/\1/p' /etc/pgctl/pgctl.yaml")
first="psql -XAtc 'select 1' -h $(address 1)"
refused "client certificate" beside "PGPASSWORD=$password $first -U postgres"
on 2 "pgctl query -c 'select 1' && echo 'select 1' | pgctl psql"
password=$(on 3 pgctl setup --yes --database shop | sed -n 's|.*postgresql://shop:\([^@]*\)@.*|\1|p' | head -n 1)
shop="PGPASSWORD=$password $first -U shop"
beside "$shop shop"
refused "no pg_hba.conf entry" beside "$shop postgres"
refused "no pg_hba.conf entry" beside "PGSSLMODE=disable $shop shop"
on 3 "pgctl setup --yes --database shop --network 198.51.100.0/24 && pgctl setup --yes --network 203.0.113.0/24"
admitted() { [ "$(sql 1 "select count(*) from pg_hba_file_rules where address in ('198.51.100.0', '203.0.113.0')")" = 2 ]; }
await admitted

say "settings that a member cannot live with are refused"
refused "too large for a host" on 2 "echo y | pgctl edit-config -p shared_buffers=4000GB"
refused "lock out replication" on 2 "echo y | pgctl edit-config -s 'postgresql.pg_hba=[host all all all scram-sha-256]'"
sql 2 "alter system set timezone = 'Asia/Tokyo'; select pg_reload_conf()"
on 2 pgctl edit-config --force -q -p work_mem=2000GB
on 1 pgctl doctor >"$place/doctor" || true
grep "cannot hold work_mem" "$place/doctor"
grep "differ in timezone" "$place/doctor"
