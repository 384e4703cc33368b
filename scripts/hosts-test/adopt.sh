# A server with data is adopted. Its settings reach the other hosts, and no package can delete its data or configuration.
boot
on 1 "mkdir -m 777 /srv/archive && printf '%s\n' \"timezone = 'Asia/Tokyo'\" 'archive_mode = on' 'listen_addresses = localhost' \
    \"archive_command = 'cp %p /srv/archive/%f # mine'\" 'shared_preload_libraries = auto_explain' \
    >/etc/postgresql/15/main/conf.d/own.conf && systemctl restart postgresql@15-main"
sql 1 'create table kept as select 42 n'
since=$(sql 1 'select pg_postmaster_start_time()')
on 1 "pgctl setup --yes --adopt --address $(address 1)"
is "the server's start" "$(sql 1 'select pg_postmaster_start_time()')" "$since"
refused "" on 1 "pg_lsclusters | grep ' /var/lib/postgresql/15/main' || ! echo none"
on 1 pgctl restart --pending --force
for n in 2 3; do join $n "$(on 1 pgctl token new)"; done
healthy 1
for name in timezone archive_command shared_preload_libraries; do
    on 3 pgctl show-config | grep "$name"
    is "$name on host 3" "$(sql 3 "show $name")" "$(sql 1 "show $name")"
done
is "the time zone" "$(sql 3 'show timezone')" Asia/Tokyo

say "what apt purge does to every server of a version"
await on 1 '! ls /etc/postgresql/15/*/postgresql.conf'
for n in 1 2 3; do
    on $n 'DEBIAN_FRONTEND=noninteractive DPKG_MAINTSCRIPT_PACKAGE=postgresql-15 /var/lib/dpkg/info/postgresql-15.postrm purge'
done
on 1 pgctl restart --force
healthy 1
for n in 1 2 3; do is "the row on host $n" "$(sql $n 'table kept')" 42; done
