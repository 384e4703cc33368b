# One address for applications: psql, JDBC and node-postgres write through it while each host in turn is switched over, reboots
# and loses its power. Then one is forgotten, and another one leaves. ROUNDS="1" tries fewer hosts.
virtual=$(address 50) clients=
psql=$(find /usr/lib/postgresql -name pgbench | sort -V | tail -n 1) && psql=${psql%/*}/psql # without the slow start of a wrapper
client() { nsenter --net="/run/netns/pgctl-${HOSTS:-host}-switch" "$@"; } # a program of this machine, in the hosts' network

fetch() { # The drivers need not be installed here.
    command -v node >/dev/null || install_packages nodejs
    command -v javac >/dev/null || install_packages default-jdk-headless
    mkdir -p "$place/drivers"
    (cd "$place/drivers" && apt-get -qq -o APT::Sandbox::User=root download libpostgresql-jdbc-java node-pg node-split2 node-xtend)
    for each in "$place"/drivers/*.deb; do dpkg -x "$each" "$place/drivers"; done
}

string() { on 1 "pgctl dsn --database shop --username shop --sslrootcert $place/ca.crt --for $*" 2>/dev/null; } # DRIVER [OPTIONS]
ask() { client "$psql" -XAt "host=$virtual port=$1 user=shop dbname=shop sslmode=verify-full sslrootcert=$place/ca.crt ${3:-}" -c "$2"; } # PORT SQL [OPTIONS]
holder() { for n in 1 2 3; do on $n "ip -o address | grep -q ' $virtual/'" 2>/dev/null && echo $n; done || true; }
acknowledged() { cat "$place"/commits-* | cut -d ' ' -f 1 | sort; }
stop_clients() { touch "$place/stop" && for each in $clients; do wait "$each" || true; done; }

start_clients() { # Each prints the name and the time of every row that was acknowledged, until there is the file `stop`.
    client sh -c 'n=0; while n=$((n + 1)) && [ -d "$2" ] && [ ! -e "$2/stop" ]; do
        "$0" -qX "$1" -c "insert into rows values ('\''psql$n'\'')" && echo "psql$n $(date +%s.%N)"; sleep 0.2; done' \
        "$psql" "$(string libpq --no-pooler)" "$place" >"$place/commits-psql" 2>"$place/errors-psql" &
    clients=$!
    client java -XX:TieredStopAtLevel=1 -cp "$place/drivers/usr/share/java/postgresql.jar" scripts/hosts-test/address/Writer.java \
        "$(string jdbc)" "$place" >"$place/commits-jdbc" 2>"$place/errors-jdbc" &
    clients="$clients $!"
    client env NODE_PATH="$place/drivers/usr/share/nodejs" node scripts/hosts-test/address/writer.js \
        "$(string node)" "$place" >"$place/commits-node" 2>"$place/errors-node" &
    clients="$clients $!"
}

first_after() { awk -v after="$2" '$2 > after { printf "%.1f\n", $2 - after; found = 1; exit } END { exit !found }' "$place/commits-$1"; }
all_write() { # WHAT [TIME]: each client commits after that moment, by default now
    moment=${2:-$(date +%s.%N)}
    for driver in psql jdbc node; do
        delay=$(await first_after $driver "$moment") || fail "$driver does not write" "$(tail -n 3 "$place/errors-$driver")"
        say "$driver commits $delay s after $1"
    done
}

led_by_another() { leader=$(with_role $(($1 % 3 + 1)) Leader) && [ -n "$leader" ] && [ "$leader" != "$1" ]; } # N
make_leader() { # N: only a synchronous standby may take over
    [ "$(with_role "$1" Leader)" != "$1" ] || return 0
    on "$1" pgctl edit-config --force -q -s synchronous_node_count=2 >/dev/null
    await on "$1" "pgctl list | grep -q 'db$1 .*Sync Standby'"
    on "$1" "pgctl switchover --force --candidate db$1 && pgctl edit-config --force -q -s synchronous_node_count=null" >/dev/null
    await on "$1" "pgctl list | grep -c 'Sync Standby' | grep -qx 1"
}
holds() { [ "$(holder)" = "$1" ]; }
make_holder() { # N: whenever pgctl-proxy starts again, it starts keepalived
    for each in 1 2 3; do [ $each = "$1" ] || on $each systemctl stop pgctl-proxy pgctl-keepalived; done
    await holds "$1"
    for each in 1 2 3; do on $each systemctl start pgctl-proxy; done
}
settled() { healthy "$1" >/dev/null && await on "$1" "pgctl doctor | grep 'no errors'"; }
timeouts() { grep -c 'Query read timeout' "$place/errors-node" || true; }
is_off() { ! on "$1" true; }

fetch
boot
refused "apt install haproxy pgbouncer keepalived" on 1 "pgctl setup --yes --virtual-address $virtual --pooler"
for n in 1 2 3; do install_proxies $n; done
refused "has the address" on 1 "pgctl setup --yes --virtual-address $(address 2)"
if [ "$ip" = 4 ]; then
    set_up "--virtual-address $virtual --pooler --database shop"
else
    say "this cluster gets its proxies later, by one command on a standby's host"
    set_up
    on 2 "pgctl setup --virtual-address $virtual --pooler --database shop" >"$place/setup"
fi
PGPASSWORD=$(sed -n 's|.*postgresql://shop:\([^@]*\)@.*|\1|p' "$place/setup") && export PGPASSWORD
on 1 cat /etc/pgctl/ca.crt >"$place/ca.crt"
await client "$psql" -qX "$(grep -o 'postgresql://.*' "$place/setup")" -c 'create table rows (name text); create table load (n int)'
settled 1

say "the proxies admit whom pg_hba admits, and nobody else"
outside=$(client "$psql" -XAt "host=$(address 1) user=shop" -c 'select inet_client_addr()')
is "what the primary sees" "$(ask 5000 'select inet_client_addr(), pg_is_in_recovery()')" "$outside|f"
is "what a standby sees" "$(ask 5001 'select inet_client_addr(), pg_is_in_recovery()')" "$outside|t"
superuser=$(on 1 "sed -n 's/^\"postgres\" \"\(.*\)\"$/\1/p' /etc/pgctl/pgbouncer.users")
for port in 5000 5001 6432; do
    for options in dbname=postgres sslmode=disable "user=postgres password=$superuser"; do
        refused "pg_hba.conf\|login rejected\|client certificate" ask $port 'select 1' "$options"
    done
done
refused "login rejected" ask 6432 'show users' "dbname=pgbouncer user=postgres password=$superuser"
rules=$(on 1 "pgctl show-config -f json" | python3 -c 'import json, sys; print(json.dumps(json.load(sys.stdin)["postgresql"]["pg_hba"]))')
on 1 "pgctl edit-config --force -q -s 'postgresql.pg_hba=[\"host all shop $outside/$([ "$ip" = 6 ] && echo 128 || echo 32) reject\", ${rules#?}'"
rejected() { ask "$1" 'select 1' 2>&1 | grep 'reject'; }
for port in 5000 6432; do await rejected $port; done
on 1 "pgctl edit-config --force -q -s 'postgresql.pg_hba=$rules'"
for port in 5000 6432; do await ask $port 'select 1'; done

start_clients
all_write "the start"
echo 'insert into load values (1)' >"$place/load.sql"
for n in ${ROUNDS:-1 2 3}; do
    other=$((n % 3 + 1))
    make_leader "$n"
    settled "$n"
    say "host $n is switched over, at 500 transactions a second through the pooler"
    before=$(holder) errors=$(cat "$place/errors-jdbc" "$place/errors-node" | wc -l)
    client "${psql%/*}/pgbench" -n -f "$place/load.sql" -c 10 -R 500 -T 12 "$(string libpq)" >"$place/pgbench" 2>&1 &
    load=$!
    sleep 2
    on "$n" pgctl switchover --force >/dev/null
    wait $load && grep 'failed transactions: 0 \|^tps' "$place/pgbench" || fail "a client saw an error" "$(cat "$place/pgbench")"
    is "the number of errors of JDBC and node-postgres" "$(cat "$place/errors-jdbc" "$place/errors-node" | wc -l)" "$errors"
    is "the holder of the address" "$(holder)" "$before"

    make_leader "$n"
    say "host $n reboots as the primary; the address is on host $(holder)"
    on "$n" systemctl --no-block poweroff
    await is_off "$n" >/dev/null
    all_write "it is off"
    scripts/hosts.sh crash "$n"
    scripts/hosts.sh power "$n"
    settled $other

    make_leader "$n"
    make_holder $((n == 3 ? other : n))
    all_write "that" >/dev/null
    say "host $n loses its power as the primary; the address is on host $(holder)"
    before=$(timeouts)
    scripts/hosts.sh crash "$n"
    await led_by_another "$n"
    all_write "the promotion" "$(on "$(with_role $other Leader)" 'stat -c %.3Y /var/lib/postgresql/data/pg_wal/*.history | sort | tail -n 1')"
    [ "$n" != 3 ] || is "the number of statements that the proxies left to the client's timeout" $(($(timeouts) - before)) 0
    scripts/hosts.sh power "$n"
    settled $other
done

n=$(holder) other=$(($(holder) % 3 + 1))
say "the pooler of host $n hangs, and the address leaves"
on "$n" 'kill -STOP $(systemctl show -P MainPID pgctl-pgbouncer)'
has_moved() { [ -n "$(holder)" ] && [ "$(holder)" != "$n" ]; }
await has_moved
all_write "that"
on "$n" 'kill -CONT $(systemctl show -P MainPID pgctl-pgbouncer)'

n=$(holder) other=$(($(holder) % 3 + 1))
say "host $n is lost with the address, and forgotten"
lacks() { on "$1" "! grep -rF -e '$(endpoint "$2" 5002)' -e ' $(address "$2")/' /etc/pgctl-proxy && ! pgctl show-config | grep -F '$(address "$2")'"; }
lost_host=$n
scripts/hosts.sh crash "$n"
all_write "the loss"
await on $other "pgctl forget --force db$n"
await lacks $other "$n"
all_write "that"

stop_clients
acknowledged >"$place/acknowledged"
lost=$(ask 5000 'select name from rows' | sort | comm -23 "$place/acknowledged" - | xargs)
is "the list of acknowledged rows that are lost" "$lost" ""
say "all $(wc -l <"$place/acknowledged") rows are there"

n=$(with_role $other Leader) other=$((6 - n - lost_host))
say "host $n leaves as the primary, and joins again"
await on "$n" "pgctl list | grep 'Sync Standby'"
on "$n" pgctl leave --yes
is "what is left of its proxies" "$(on "$n" "ls -d /etc/pgctl-proxy /etc/pgctl/* 2>/dev/null; ip rule | grep 5002; ss -ltn | grep ':500\|:6432'")" ""
await lacks $other "$n"
await ask 6432 'insert into load values (1)'
join "$n" "$(on $other pgctl token new)"

say "the pooler is dropped on one host, and added again on the other"
on $other pgctl setup --no-pooler >/dev/null
await on "$n" "! systemctl is-active pgctl-pgbouncer && ! pgctl show-config | grep '6432\|192.0.0.8'"
on "$n" pgctl setup --pooler >/dev/null
await ask 6432 'insert into load values (1)'
await on $other "pgctl doctor -f tsv >found; grep -q . found && ! grep '^proxy\|^pooler' found"
