# The manual, as printed, on a cluster with backups, one address, a pooler and alerts. tests/rehearsal plays it.
#
#   PLAY="reboot pitr"   only these procedures, after those that make the cluster
#   KEEP=1               the hosts stay, also after a success, and the next run continues on them
#   RECORD=1             the commands' output is written into the pages
#   MANUAL=DIRECTORY     the pages of another checkout, such as that of the package
[ "$ip" = 4 ] || { say "the manual's addresses are those of IPv4" && trap 'rm -rf "$place"' EXIT && exit; }
[ -z "${KEEP:-}" ] || trap 'rm -rf "$place"' EXIT
tag=pgctl-${HOSTS:-host}
shared=/var/tmp/${tag}s/shared # the hosts' /srv
outside=/var/tmp/${tag}s/outside
s3=192.0.2.200 webhook=192.0.2.201

if [ ! -d "$outside" ]; then
    need_s3
    NET=192.0.2 IN_MEMORY=1 scripts/hosts.sh boot
    archive=$(tests/rehearsal/archive.sh)
    cp -a "$archive" "$shared"
    mkdir -p "$outside/objects/bucket"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example.org -keyout "$outside/key" \
        -addext subjectAltName=DNS:s3.example.org,DNS:hooks.example.org -out "$shared/example.crt" 2>/dev/null
    printf '%s\n' "192.0.2.1 db1" "192.0.2.2 db2" "192.0.2.3 db3" "$s3 s3.example.org" "$webhook hooks.example.org" >"$shared/names"
    for each in $s3 $webhook; do ip -n "$tag-switch" address add "$each/24" dev br0; done
    scripts/hosts.sh serve "$(cache_directory)/rclone" serve s3 --config= --addr $s3:443 --cert "$shared/example.crt" \
        --key "$outside/key" --auth-key KEY,SECRET "$outside/objects"
    scripts/hosts.sh serve python3 tests/rehearsal/webhook.py $webhook "$shared/example.crt" "$outside/key" "$outside/alerts"
fi
rm -f "$shared"/pgctl_*.deb && cp "$package" "$shared/pgctl_0.deb"
eval "$(scripts/env.sh)"
nsenter --net="/run/netns/$tag-switch" -- "$PGCTL_VENV/bin/python" -u -m tests.rehearsal.rehearse "$outside" ${RECORD:+--record} ${PLAY:-}
