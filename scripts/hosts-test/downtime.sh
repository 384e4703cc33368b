# Measures how long no commit succeeds when the host of the primary, or of the synchronous standby, loses its power.
# ROUNDS=3 of each; TTL=5 measures that setting.
make_cluster
[ -z "${TTL:-}" ] || on 1 pgctl edit-config --force -q -s ttl="$TTL" -s loop_wait=1 -s retry_timeout=$(((TTL - 1) / 2))
url=$(on 1 pgctl setup --yes --database shop | grep -o 'postgresql://[^@]*@' | head -n 1)
sql 1 'create table rows (n int); grant all on rows to shop' shop

# A session on each host, so that no client's timeout is part of the figure. Each prints the time of its commits.
clients() {
    rm -f "$place"/commits? "$place"/errors? && touch "$place/running"
    for n in 1 2 3; do
        while [ -e "$place/running" ]; do echo "insert into rows values (1) returning extract(epoch from now());" && sleep 0.1; done |
            beside "psql -qXAt '$url$(endpoint $n 5432)/shop?keepalives_idle=2&keepalives_interval=1&keepalives_count=3&tcp_user_timeout=5000'" >"$place/commits$n" 2>"$place/errors$n" &
    done
}
connected() { for n in 1 2 3; do [ -s "$place/commits$n" ] || grep -qs read-only "$place/errors$n" || return; done; }
committed_after() { [ "$(sort -n "$place"/commits? | tail -n 1 | cut -d . -f 1)" -gt "$1" ]; }
etcd_leader() {
    for n in 1 2 3; do
        on $n "cd /etc/pgctl; printf 'GET /metrics HTTP/1.0\r\n\r\n' |
            openssl s_client -quiet -cert host.crt -key host.key -connect $(endpoint $n 2379) 2>/dev/null" |
            grep -q '^etcd_server_is_leader 1' && echo $n
    done
}
placed() { [ "$(etcd_leader)" = "$(with_role 1 Replica)" ]; }

for _ in $(seq "${ROUNDS:-3}"); do
    for role in Leader "Sync Standby"; do
        await on 1 "pgctl list | grep -q 'Sync Standby'"
        await placed
        lost=$(with_role 1 "$role")
        clients
        await connected
        # The worst moment is right after a renewal of the lease, so the rounds must not all fall on the same one.
        sleep "$(shuf -i 0-3 -n 1).$(shuf -i 0-9 -n 1)"
        scripts/hosts.sh crash "$lost"
        await committed_after $(($(date +%s) + 1))
        rm "$place/running"
        wait
        sort -n "$place"/commits? | awk -v role="$role" 'NR > 1 && $1 - last > gap { gap = $1 - last } { last = $1 }
            END { printf "%s lost: %.1f s without a commit\n", role, gap }'
        scripts/hosts.sh power "$lost"
        healthy $((lost % 3 + 1)) >/dev/null
    done
done
