# What the parts share. They get $package, $ip (4 or 6), and $place for their files. The hosts go when a part ends.
place=$(mktemp -d)
writer= witness=
stop() {
    [ -z "$writer" ] || kill "$writer" || true
    writer=
    scripts/hosts.sh stop
}
trap '[ $? != 0 ] && [ -n "${KEEP:-}" ] || stop; [ -z "$writer" ] || kill "$writer"; rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

on() { scripts/hosts.sh on "$@"; }
beside() { scripts/hosts.sh beside "$@"; }
address() { if [ "$ip" = 6 ]; then echo "fd00:24:5::$1"; else echo "10.24.5.$1"; fi; } # N
bits() { if [ "$ip" = 6 ]; then echo 64; else echo 24; fi; }
endpoint() { if [ "$ip" = 6 ]; then echo "[$(address "$1")]:$2"; else echo "$(address "$1"):$2"; fi; } # N PORT
install() { on "$1" 'cat >pgctl.deb && dpkg -i pgctl.deb >/dev/null' <"${2:-$package}"; }                # N [PACKAGE]
sql() { echo "$2" | on "$1" "cd / && runuser -u postgres -- psql -qXAt -v ON_ERROR_STOP=1 ${3:-}"; }     # N SQL [DATABASE]
with_role() { on "$1" pgctl list -f tsv | awk -F '\t' -v role="$2" '$4 == role { print substr($2, 3) }'; } # N ROLE: its host

is() { [ "$2" = "$3" ] || fail "$1 is \"$2\"" "It should be \"$3\"."; } # WHAT FOUND WANTED

refused() { # WORDS COMMAND...: it fails, and says these words
    words=$1 && shift
    ! "$@" >"$place/said" 2>&1 || fail "this was not refused: $*" "$(cat "$place/said")"
    grep -e "$words" "$place/said" || fail "this did not say \"$words\": $*" "$(cat "$place/said")"
}

await() { # COMMAND...: until it succeeds
    until=$(($(date +%s) + 180))
    until "$@" >"$place/said" 2>&1; do
        [ "$(date +%s)" -lt $until ] || fail "this never succeeded: $*" "$(cat "$place/said")"
        sleep 2
    done
    cat "$place/said"
}

healthy() { # N [VOTES]: asked on that host
    await on "$1" "pgctl list --check >list && grep -C 9 '${2:-3 [a-z]*, any one}' list"
}

join() { # N LINE [OPTIONS]: host N runs the line that another one has printed
    on "$1" "$2 --yes ${3:-} $([ "$1" != 3 ] || echo "$witness")"
}

boot() { # [PACKAGE]
    scripts/hosts.sh boot
    for n in 1 2 3; do install $n "${1:-}"; done
}

install_proxies() { # N: the packages that pgctl recommends for them; the hosts reach no archive
    if [ ! -d "$place/debs" ]; then
        mkdir -p "$place/debs/partial" && on "$1" cat /var/lib/dpkg/status >"$place/status"
        apt-get -qq -y --download-only --no-install-recommends -o Dir::Cache::archives="$place/debs" -o Dir::Cache::pkgcache= \
            -o Dir::State::status="$place/status" -o APT::Sandbox::User=root install haproxy pgbouncer keepalived
    fi
    (cd "$place/debs" && tar -cf - ./*.deb) | on "$1" 'mkdir debs && tar -C debs -xf - && dpkg -i debs/* >/dev/null 2>&1'
}

set_up() { # [OPTIONS]: three commands make a cluster
    begun=$(date +%s)
    on 1 "pgctl setup --yes --address $(address 1) ${1:-}" >"$place/setup"
    cat "$place/setup"
    join 2 "$(grep -o 'pgctl join .*' "$place/setup" | head -n 1)"
    line=$(grep -o 'pgctl join .*' "$place/setup" | tail -n 1)
    join 3 "$line"
    healthy 1
    say "the three commands took $(($(date +%s) - begun)) s"
}

make_cluster() { # [OPTIONS]
    boot
    set_up "$@"
}

write() { # One row after the other, as an application; the numbers of those that were acknowledged go to a file.
    url=$(on 2 pgctl setup --yes --database shop | grep -o 'postgresql://.*' | head -n 1)
    await beside "psql -qXc 'create table rows (n int)' '$url'"
    scripts/hosts.sh beside "PATH=\$(echo /usr/lib/postgresql/*/bin):\$PATH n=0
    while n=\$((n + 1)); do psql -qXc \"insert into rows values (\$n)\" '$url' && echo \$n; sleep 0.2; done" \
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
    beside "psql -qXAtc 'select n from rows' '$url'" | sort >"$place/found"
    lost=$(comm -23 "$place/acknowledged" "$place/found" | tr '\n' ' ')
    [ -z "$lost" ] || fail "these rows were acknowledged, and are lost: $lost" "Read the agents' logs."
    say "all $(wc -l <"$place/acknowledged") rows are there"
}
