# A certificate is renewed, the whole cluster stops and starts, and etcd gets a later version, while an application writes.
newer=$(need_newer_etcd)
make_cluster
write

say "a certificate that ends tomorrow is renewed, for etcd, the REST API and PostgreSQL"
on 1 'cd /etc/pgctl
openssl x509 -x509toreq -in host.crt -signkey host.key -copy_extensions copy -out /tmp/short.csr 2>/dev/null
openssl x509 -req -in /tmp/short.csr -CA ca.crt -CAkey ca.key -days 1 -copy_extensions copy -out host.crt 2>/dev/null
openssl x509 -in host.crt -noout -checkend 3600'
lasts() { on 1 "openssl s_client -connect $* </dev/null 2>/dev/null | openssl x509 -noout -checkend 8640000"; }
await on 1 openssl x509 -in /etc/pgctl/host.crt -noout -checkend 8640000
await lasts "$(endpoint 1 2379)"
await lasts "$(endpoint 1 8008)"
await lasts "$(endpoint 1 5432)" -starttls postgres

say "all servers stop, stay down while their hosts reboot, and start without a failover"
on 3 pgctl stop --force
for n in 1 2 3; do scripts/hosts.sh crash $n; done
for n in 2 3; do scripts/hosts.sh power $n; done
await on 2 "pgctl list | grep -c stopped | grep 2 && ! pgctl list | grep 'db1.*stopped'"
for n in 2 3; do refused "" on $n "pgrep -x postgres || ! echo none"; done
refused "stays in maintenance mode" on 2 pgctl start
scripts/hosts.sh power 1
await on 2 "pgctl list | grep 'db1.*stopped'"
on 2 pgctl start
healthy 2
is "the primary and its timeline" "$(with_role 2 Leader) $(sql 1 'select timeline_id from pg_control_checkpoint()')" "1 1"
writes_continue
all_there

say "etcd gets a later minor version"
for n in 1 2 3; do on $n 'cat >/usr/local/bin/etcd && chmod 755 /usr/local/bin/etcd' <"$newer"; done
on 1 pgctl upgrade --force
on 1 pgctl list | grep "etcd $("$newer" --version | sed -n 's/^etcd Version: //p'): 3 members"
writes_continue
