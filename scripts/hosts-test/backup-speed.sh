# The times of a full backup and of a restore test, beside plain pgBackRest's backup and restore. MB=5000 sets the size of the data.
(cd "$place" && apt-get download -qq pgbackrest 2>/dev/null)
scripts/hosts.sh boot 1
install 1
install 1 "$place"/pgbackrest_*.deb
on 1 "pgctl setup --yes --address $(address 1) && pgctl edit-config --force -s restore_test_interval=0" >/dev/null
sql 1 "create table filler as select n, (select string_agg(md5(n || '-' || m), '') from generate_series(1, 30) m)
       from generate_series(1, ${MB:-50} * 1024) n; checkpoint"
on 1 "install -d -o postgres /backups && pgctl backup enable /backups" | tail -n 1

timed() { # WHAT COMMAND
    begun=$(date +%s%N)
    on 1 "$2"
    say "$1: $((($(date +%s%N) - begun) / 1000000)) ms"
}
plain="cd / && runuser -u postgres -- pgbackrest --config=/var/lib/postgresql/data.pgbackrest/pgbackrest.conf --stanza=pgctl"
timed "pgctl backup now --full" "pgctl backup now --full"
timed "pgbackrest backup" "$plain --repo1-retention-full=9 --type=full backup"
timed "pgctl backup verify, with recovery and checks" "pgctl backup verify"
timed "pgbackrest restore, the files alone" "$plain --pg1-path=/var/lib/postgresql/plain restore"
