# Backups in a directory that all members mount: the primary is lost during one, and the cluster is rebuilt after all hosts are lost.
# The rehearsal has a bucket, and fetches a table back.
(cd "$place" && apt-get download -qq pgbackrest 2>/dev/null)
repository=/srv/backups
equip() { install "$1" "$place"/pgbackrest_*.deb; } # N
count() { sql "$1" "select count(*) from $2" shop; }

make_cluster "--cluster shop"
on 1 "install -d -o postgres $repository"
on 1 pgctl doctor | grep "shop has no backups"
for n in 1 2; do equip $n; done
refused "db3 cannot use .* pgBackRest is not installed" on 1 "pgctl backup enable $repository"
equip 3
write
on 1 "pgctl edit-config --force -p statement_timeout=1h -s restore_test_interval=0 >/dev/null && pgctl backup enable $repository" >"$place/enable"
cat "$place/enable"
passphrase=$(sed -n 's/^    \([^ ]*\)$/\1/p' "$place/enable")

say "the primary is lost during a backup"
sql 1 "create table kept as select generate_series(1, 1000) n" shop
on 1 "kill -STOP $(sql 1 "select pid from pg_stat_activity where backend_type = 'checkpointer'")" # a backup waits for it
on 2 pgctl backup now --full >"$place/now" &
asked=$!
await grep "db1: full backup" "$place/now"
scripts/hosts.sh crash 1
wait $asked
cat "$place/now"
writes_continue
scripts/hosts.sh power 1
healthy 2
on 2 "pgctl backup verify && pgctl backup list"

moment=$(sql 2 "select now()")
sql "$(with_role 2 Leader)" "drop table kept" shop

say "all hosts are lost"
writes_continue
all_there
sleep 70 # archive_timeout, and the time that archiving takes
for n in 1 2 3; do scripts/hosts.sh crash $n; done
kill "$writer"
writer=
for n in 1 2 3; do scripts/hosts.sh wipe $n && install $n && equip $n; done
refused "the passphrase is wrong" on 1 "echo wrong | pgctl setup --yes --from-backup $repository --passphrase-file -"
echo "$passphrase" | on 1 'cat >passphrase'
set_up "--from-backup $repository --passphrase-file passphrase"
beside "psql -qXAtc 'select n from rows' '$url'" | sort >"$place/found"
is "what is lost of the rows from 70 s before" "$(comm -23 "$place/acknowledged" "$place/found")" ""
say "$(wc -l <"$place/found") of $(wc -l <"$place/written") rows are back"
is "the cluster's name" "$(sql 3 'show cluster_name')" shop
is "a parameter" "$(sql 3 'show statement_timeout')" 1h
on 3 "grep pgBackRest /var/lib/postgresql/data/backup_label.old"
on 3 "pgctl backup now && pgctl backup verify && pgctl backup list"
on 3 "pgctl recover --to '$moment' --member db3 --only --force"
is "the number of rows in the old backups" "$(count 3 kept)" 1000
