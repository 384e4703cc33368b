# Measures how long no commit succeeds when the host of the primary, or of the synchronous standby, loses its power.
# ROUNDS=3 of each; TTL=5 measures that setting.
make_cluster
[ -z "${TTL:-}" ] || on 1 pgctl edit-config --force -q -s ttl="$TTL" -s loop_wait=1 -s retry_timeout=$(((TTL - 1) / 2))
url=$(on 1 pgctl setup --yes --database shop | grep -o 'postgresql://[^@]*@' | head -n 1)
sql 1 'create table rows (n int); grant all on rows to shop' shop

# A session on each host, so that no client's timeout is part of the figure. Each prints the time of its commits.
clients() {
    for n in 1 2 3; do
        beside "timeout 40 sh -c 'while sleep 0.05; do echo \"insert into rows values (1) returning extract(epoch from now());\"; done' |
            timeout 40 psql -qXAt '$url$(endpoint $n 5432)/shop' 2>/dev/null" >"$place/commits$n" &
    done
}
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
        sleep 3
        scripts/hosts.sh crash "$lost"
        wait
        sort -n "$place"/commits? | awk -v role="$role" 'NR > 1 && $1 - last > gap { gap = $1 - last } { last = $1 }
            END { printf "%s lost: %.1f s without a commit\n", role, gap; exit gap < 1 }' ||
            fail "no commit succeeded after the loss" "Read the agents' logs."
        scripts/hosts.sh power "$lost"
        healthy $((lost % 3 + 1)) >/dev/null
    done
done
