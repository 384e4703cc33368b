# Measures how long no commit succeeds when a host loses its power: see bench/lost_host.py. A round takes about half a minute.
# ROUNDS=3 of each LOST="third sync primary address" in each of MODES="default fast strict"; TTL=5 measures that setting.
found=$(scripts/env.sh) && eval "$found"
boot
for n in 1 2 3; do install_proxies $n; done
set_up "--virtual-address $(address 50) --pooler --database shop"
[ -z "${TTL:-}" ] || on 1 pgctl edit-config --force -q -s ttl="$TTL" -s loop_wait=1 -s retry_timeout=$(((TTL - 1) / 2))
sql 1 'create table rows (n bigint); grant all on rows to shop' shop

PGPASSWORD=$(sed -n 's|.*postgresql://shop:\([^@]*\)@.*|\1|p' "$place/setup") \
    nsenter --net="/run/netns/pgctl-${HOSTS:-host}-switch" "$PGCTL_VENV/bin/python" -m bench.lost_host \
    --hosts "$(address 1)" "$(address 2)" "$(address 3)" --virtual-address "$(address 50)" \
    --count "${ROUNDS:-3}" ${LOST:+--lost $LOST} ${MODES:+--modes $MODES}
