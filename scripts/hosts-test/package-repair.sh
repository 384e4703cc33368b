# A cluster that an earlier release has made gets this package while an application writes. Its settings stay, and it is repaired.
[ "$ip" = 4 ] || { say "no host could join that release over IPv6" && exit; }
earlier=$(scripts/hosts-deb.sh fec7ac6)
boot "$earlier"
sql 1 'create table kept as select 42 n'
on 1 "echo 'host all all samenet scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf
    pgctl setup --yes --adopt --address $(address 1)"
on 1 systemctl stop postgresql@15-main # its agent starts it again. After `pgctl restart` this unit may stop the new server too
healthy 1 "1 [a-z]*, none"
for n in 2 3; do join $n "$(on 1 pgctl token new)"; done
healthy 1
write
settings=$(on 1 pgctl show-config)

say "the package restarts nothing, and no entry of Debian names the data any more"
processes() { on 1 'systemctl show -P MainPID pgctl-agent pgctl-etcd; head -n 1 /var/lib/postgresql/15/main/postmaster.pid'; }
before=$(processes)
for n in 1 2 3; do install $n; done
is "the processes" "$(processes)" "$before"
on 1 "pg_lsclusters; ! pg_lsclusters | grep ' /var/lib/postgresql/15/main' && grep 'pre-vote: true' /etc/pgctl/etcd.conf"
on 1 "perl -e 'do \"/etc/needrestart/conf.d/pgctl.conf\"; exit !grep { \"pgctl-agent.service\" =~ \$_ } keys %{\$nrconf{override_rc}}'"

say "the earlier agent still configures its server"
on 1 pgctl edit-config --force -q -p work_mem=7MB
applied() { [ "$(sql 1 'show work_mem')" = 7MB ]; }
await applied
on 1 pgctl edit-config --force -q -p work_mem=null

say "what apt purge does to that entry leaves the data alone"
on 1 'DEBIAN_FRONTEND=noninteractive DPKG_MAINTSCRIPT_PACKAGE=postgresql-15 /var/lib/dpkg/info/postgresql-15.postrm purge' || true
is "the row" "$(sql 1 'table kept')" 42

for n in 3 2 1; do
    say "the agent of host $n restarts"
    on $n systemctl restart pgctl-agent
    healthy $n
    writes_continue
done
on 1 pgctl upgrade --force
for n in 1 2 3; do on $n '! ls /etc/pgctl/etcd.changed 2>/dev/null'; done
on 1 '! ls /etc/postgresql/15/*/postgresql.conf 2>/dev/null'
healthy 1
is "the cluster's settings" "$(on 1 pgctl show-config)" "$settings"
writes_continue
all_there
