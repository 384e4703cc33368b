# Backups in a bucket: a table is fetched back, the cluster is recovered to a point in time, and a new one begins with a backup.
need_s3
mkdir -p "$place/objects/backups"
s3=$(node kubectl get node node -o 'jsonpath={.status.addresses[0].address}')
openssl req -x509 -newkey rsa:2048 -nodes -subj "/CN=$s3" -addext "subjectAltName=IP:$s3,DNS:$s3" \
    -keyout "$place/s3.key" -out "$place/s3.crt" 2>/dev/null
scripts/hosts/kubernetes-node.sh beside "$(cache_directory)/rclone" serve s3 --config= --addr "$s3:9000" \
    --cert "$place/s3.crt" --key "$place/s3.key" --auth-key KEY,SECRET "$place/objects" >"$place/s3.log" 2>&1 &
background=$!
files=/etc/pgctl-backup
bucket="s3://backups/prod --endpoint $s3:9000 --ca-file $files/ca.crt --option repo1-s3-uri-style=path"
keys="--key-id KEY --secret-file $files/secret --passphrase-file $files/passphrase"
give_keys() {
    k create secret generic prod-backup --from-literal secret=SECRET --from-literal passphrase=only-for-these-trials \
        --from-file "ca.crt=$place/s3.crt" >/dev/null
}
count() { sql "$1" "SELECT count(*) FROM kept"; }
archived() { [ "$(sql "$(primary)" "SELECT last_archived_wal >= '$1' FROM pg_stat_archiver")" = t ]; }
archive() { await archived "$(sql "$(primary)" "SELECT pg_walfile_name(pg_switch_wal())")"; }

make_cluster
give_keys
write
await in_pod prod-0 test -e $files/secret
# shellcheck disable=SC2086
trial "backups are enabled" in_pod prod-0 pgctl backup enable $bucket $keys
delete() { k delete pod "$pod" >/dev/null; }
trial "the primary's Pod is deleted" delete
in_pod prod-0 pgctl backup verify

say "a table is dropped, and fetched back"
sql "$(primary)" "CREATE TABLE kept AS SELECT generate_series(1, 1000) n"
moment=$(sql "$(primary)" "SELECT now()") other=$(standby)
sql "$(primary)" "DROP TABLE kept"
in_pod prod-0 pgctl recover --to "$moment" --member "$other" --only --force
is "the number of rows fetched back" "$(count "$other")" 1000
in_pod prod-0 pgctl reinit "$other" --force --wait
healthy
all_there

say "the cluster is recovered"
stop_writing
in_pod prod-0 pgctl recover --to "$moment" --force
healthy
is "the number of recovered rows" "$(count "$(primary)")" 1000
: >"$place/written"
write
stop_writing
archive

say "the namespace is lost, and a new cluster begins with the backup"
node kubectl delete namespace "$namespace" >/dev/null
namespaces=
new_namespace
give_keys
sed -e '/# method: from_backup/,/# .*--passphrase-file/s/# //' \
    -e "s|s3://bucket/prod --region us-east-1|$bucket|" kubernetes/cluster.yaml >"$place/cluster.yaml"
apply "$place/cluster.yaml"
await says "Primary prod" in_pod prod-0 pgctl status
in_pod "$(primary)" pgctl edit-config --force --apply /data/pgdata.former-settings.json
# shellcheck disable=SC2086
await eval '[ "$(k get pods -l role=replica -o name | wc -l)" = 2 ]' && in_pod prod-0 pgctl backup enable $bucket $keys
healthy
is "the number of restored rows" "$(count "$(primary)")" 1000
all_there
write
in_pod prod-0 pgctl backup list
