#!/bin/sh
# hosts-test.sh [PACKAGE]: three bare Debians become a cluster by PACKAGE, or that of `make deb`, and three commands. Each of them
# loses its power, its cable and its disk, one after the other, while an application writes; then two are lost permanently. No
# row that was acknowledged may be lost. Two hosts and a witness go through the same. Needs root; see hosts.sh.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

package=${1:-$(scripts/deb.sh)}
newer=$(need_newer_etcd)
place=$(mktemp -d)
writer=
on() { scripts/hosts.sh on "$@"; }
stop() {
    [ -z "$writer" ] || kill "$writer" || true
    writer=
    scripts/hosts.sh stop
}
trap 'stop; rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

install() { on "$1" 'cat >pgctl.deb && dpkg -i pgctl.deb >/dev/null' <"$package"; }

healthy() { # N [VOTES]: asked on that host
    on "$1" "for _ in \$(seq 180); do pgctl list --check 2>/dev/null | grep -q '${2:-3 members, any one}' && break; sleep 1; done
    pgctl list --check | grep -C 9 '${2:-3 members, any one}'"
}

join() { # N LINE: host N runs the line that another one has printed
    [ "$1" != 3 ] || set -- "$@" "$witness"
    on "$1" "$2 --yes ${3:-}"
}

make_cluster() {
    scripts/hosts.sh boot
    for n in 1 2 3; do install $n; done
    say "three commands make a cluster"
    begun=$(date +%s)
    lines=$(on 1 pgctl setup --yes | grep -o 'pgctl join .*')
    join 2 "$(echo "$lines" | head -n 1)"
    line=$(echo "$lines" | tail -n 1)
    join 3 "$line"
    healthy 1
    say "the three commands took $(($(date +%s) - begun)) s"
}

write() { # One row after the other, as an application; the numbers of those that were acknowledged go to a file.
    url=$(on 2 pgctl setup --yes --database shop | grep -o 'postgresql://.*')
    url="$url&tcp_user_timeout=5000&keepalives_idle=2&keepalives_interval=1&keepalives_count=3" # as docs/install.md says
    on 1 'pgctl edit-config --force -s synchronous_mode=on >/dev/null
    for _ in $(seq 60); do pgctl list | grep -q "Sync Standby" && exit; sleep 1; done; exit 1'
    scripts/hosts.sh beside "psql -qXc 'create table rows (n int)' '$url'"
    scripts/hosts.sh beside "n=0; while n=\$((n + 1)); do psql -qXc \"insert into rows values (\$n)\" '$url' && echo \$n; done" \
        >"$place/written" 2>"$place/refused" &
    writer=$!
}

writes_continue() { # Waits for rows that are written after this moment.
    # Each row takes a connection of its own, and so three seconds if the first host of the string is the one that is lost.
    enough=$(($(wc -l <"$place/written") + 3)) since=$(date +%s)
    while [ "$(wc -l <"$place/written")" -lt $enough ]; do
        [ $(($(date +%s) - since)) -lt 60 ] || fail "no rows are written any more" "$(tail -n 3 "$place/refused")"
        sleep 0.2
    done
    say "rows are written, after $(($(date +%s) - since)) s"
}

all_there() { # All rows that were acknowledged up to this moment.
    sort "$place/written" >"$place/acknowledged"
    scripts/hosts.sh beside "psql -qXAtc 'select n from rows' '$url'" | sort >"$place/found"
    lost=$(comm -23 "$place/acknowledged" "$place/found" | tr '\n' ' ')
    [ -z "$lost" ] || fail "these rows were acknowledged, and are lost: $lost" "Read the agents' logs."
    say "all $(wc -l <"$place/acknowledged") rows are there"
}

lose_each() {
    for n in 1 2 3; do
        other=$((n % 2 + 1))
        say "host $n loses its power"
        scripts/hosts.sh crash $n
        writes_continue
        scripts/hosts.sh power $n
        healthy $other
        say "host $n loses its cable"
        scripts/hosts.sh cut $n
        writes_continue
        scripts/hosts.sh mend $n
        healthy $other
        say "host $n loses its disk, and joins again"
        scripts/hosts.sh crash $n
        writes_continue
        scripts/hosts.sh wipe $n
        install $n
        join $n "pgctl join 10.24.5.$other ${line##* }" 2>&1 | grep "valid only once" ||
            fail "a used token was not refused as such" "See pgctl/setup/admission.py."
        line=$(on $other pgctl token new)
        join $n "$line"
        healthy $other
        all_there
    done
}

renew() {
    say "a certificate that ends tomorrow is renewed, for etcd, the REST API and PostgreSQL"
    on 1 'cd /etc/pgctl
    openssl x509 -x509toreq -in host.crt -signkey host.key -copy_extensions copy -out /tmp/short.csr 2>/dev/null
    openssl x509 -req -in /tmp/short.csr -CA ca.crt -CAkey ca.key -days 1 -copy_extensions copy -out host.crt 2>/dev/null
    lasts() { openssl s_client -connect 10.24.5.1:$* </dev/null 2>/dev/null | openssl x509 -noout -checkend 8640000 >/dev/null 2>&1; }
    for _ in $(seq 60); do lasts 2379 && lasts 8008 && lasts 5432 -starttls postgres && exit; sleep 1; done; exit 1'
    healthy 1
}

take_newer_etcd() {
    say "etcd gets a later minor version"
    for n in 1 2 3; do on $n 'cat >/usr/local/bin/etcd && chmod 755 /usr/local/bin/etcd' <"$newer"; done
    on 1 pgctl upgrade --force
    on 1 pgctl list | grep "etcd $("$newer" --version | sed -n 's/^etcd Version: //p'): 3 members"
    writes_continue
}

lose_two() {
    say "hosts 1 and 3 are lost permanently: host 2 continues alone"
    on 2 "pgctl edit-config --force -s synchronous_node_count=2 >/dev/null"
    healthy 2
    scripts/hosts.sh crash 1
    scripts/hosts.sh crash 3
    on 2 "pgctl reset-votes --dry-run; pgctl reset-votes --yes"
    writes_continue
    all_there
    say "they come back at once after all, follow it, and join again"
    scripts/hosts.sh power 1
    scripts/hosts.sh power 3
    healthy 2 "1 member, none"
    join 1 "$(on 2 pgctl token new)"
    join 3 "$(on 2 pgctl token new)"
    healthy 2
    all_there
}

for witness in "" --witness; do
    make_cluster
    write
    [ -n "$witness" ] || renew
    lose_each
    lose_two
    [ -n "$witness" ] || take_newer_etcd
    stop
done
say "all of this works"
