# The entries of docs/how-to/troubleshooting.md, with what their commands print. The rehearsal plays the other pages.
says() { await on "$1" "COLUMNS=80 pgctl status 2>&1 | tee status | grep -q '$2' && cat status"; } # N WORDS
boot
on 3 "mount -t tmpfs -o size=600M,uid=postgres,gid=postgres,mode=755 tmpfs /var/lib/postgresql"
set_up "--cluster shop"
says 2 "shop: healthy"

say "a standby does not stream"
on 3 "ip -$ip rule add dport 5432 prohibit"
sql 3 "select pg_terminate_backend(pid) from pg_stat_wal_receiver"
says 2 "db3 does not stream"
await on 3 "grep -h 'could not connect' /var/log/postgresql/postgresql-shop-*.log | tail -n 1 | grep ."
on 3 "ip -$ip rule del dport 5432 prohibit"
on 2 pgctl reinit shop db3 --force --wait
says 2 "shop: healthy"

say "a disk is full"
on 3 'fallocate -l $(($(df -B1 --output=avail /var/lib/postgresql | tail -n 1) - 20000000)) /var/lib/postgresql/dump.sql'
says 2 "db3"' has.* left'
on 3 "du -xsh /var/lib/postgresql/* /var/lib/postgresql/data/pg_wal; rm /var/lib/postgresql/dump.sql"
says 2 "shop: healthy"

say "etcd is down"
for n in 2 3; do on $n systemctl stop pgctl-etcd; done
says 1 "accepts writes, but"
for n in 2 3; do on $n systemctl restart pgctl-etcd; done
says 1 "shop: healthy"

say "there is no primary"
await on 1 "pgctl list | grep 'Sync Standby'"
leader=$(with_role 1 Leader) synchronous=$(with_role 1 "Sync Standby")
left=$((6 - leader - synchronous))
scripts/hosts.sh crash "$leader"
on "$synchronous" systemctl stop pgctl-agent
says "$left" "pgctl failover shop --candidate db$left"
on "$left" pgctl failover shop --candidate "db$left" --force
says "$left" "Primary db$left accepts writes"
