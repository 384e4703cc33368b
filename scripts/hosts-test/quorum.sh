# Two hosts are lost permanently. The one that is left becomes the primary, also if it was not a synchronous standby.
make_cluster
write
await on 1 "pgctl list | grep -C 9 'Sync Standby'"
left=$(with_role 1 Replica | grep . || echo 2)
other=$((5 - left))
writes_continue
kill "$writer" && writer=
written=$(sql 1 'select pg_current_wal_lsn()')
replayed() { [ "$(sql "$left" "select pg_last_wal_replay_lsn() >= '$written'")" = t ]; }
await replayed

say "hosts 1 and $other are lost, and host $left boots without a quorum: its agent does not wait for etcd"
for n in 1 2 3; do scripts/hosts.sh crash $n; done
scripts/hosts.sh power "$left"
is "the agent" "$(on "$left" systemctl is-active pgctl-agent)" active
is "the restarts of etcd" "$(on "$left" systemctl show -P NRestarts pgctl-etcd)" 0
on "$left" "pgctl reset-votes --dry-run && pgctl reset-votes --yes"
is "recovery on host $left" "$(sql "$left" 'select pg_is_in_recovery()')" f
sql "$left" 'insert into rows values (0)' shop
all_there

say "they come back after all, one after the other, and join again"
for n in 1 $other; do
    scripts/hosts.sh power "$n"
    # Host 1 was lost before it had heard of the one that is left.
    [ "$n" != 1 ] || on 1 "sed -i '/^  hosts:/s/:.*/: [\"$(endpoint 1 2379)\", \"$(endpoint $other 2379)\"]/' /etc/pgctl/pgctl.yaml"
    join "$n" "$(on "$left" pgctl token new)"
done
healthy "$left"
all_there
