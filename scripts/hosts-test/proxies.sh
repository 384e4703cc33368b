# The proxies are chosen once, on any member, and all hosts follow: also one that was down, and one that joins later.
# While clients cannot write through them, the cluster is not healthy.
virtual=$(address 50)
runs() { on "$1" 'systemctl list-units --state=active --plain --no-legend "pgctl-*.service" | grep -o "^pgctl-\(haproxy\|keepalived\|pgbouncer\|proxy\)" | cut -c 7- | xargs'; }
has() { [ "$(runs "$1")" = "$2" ]; } # N UNITS
all_run() { for n in 1 2 3; do is "what db$n runs" "$(runs $n)" "$1"; done; }
writes() { beside "psql -qX 'postgresql://$login@$(endpoint "$1" "$2")/shop?connect_timeout=3' -c 'create temp table t ()'"; } # N PORT
unhealthy() { await on 1 "! pgctl status >said && grep -B 9 -A 9 '$1' said"; } # WORDS
everything="haproxy keepalived pgbouncer proxy"

make_cluster "--database shop"
login=$(sed -n 's|.*postgresql://\(shop:[^@]*\)@.*|\1|p' "$place/setup")
for n in 1 2; do install_proxies $n; done
is "what the packages have started" "$(on 1 'systemctl is-active haproxy pgbouncer keepalived | sort -u')" inactive

say "a host that lacks a package is named, and nothing changes"
refused "On db3: .*install haproxy pgbouncer keepalived" on 2 "pgctl setup --yes --virtual-address $virtual --pooler"
all_run ""
on 1 "! pgctl show-config | grep proxy"

say "one command gives all hosts their proxies"
install_proxies 3
on 2 "pgctl setup --yes --virtual-address $virtual --pooler"
all_run "$everything"
on 1 pgctl switchover --force
for port in 5000 6432; do await writes 50 $port; done
await on 1 pgctl status

say "a path that is broken is not healthy"
for n in 1 2 3; do on $n systemctl stop pgctl-proxy pgctl-keepalived; done
unhealthy "$virtual"
for n in 1 2 3; do on $n systemctl start pgctl-proxy; done
await on 1 pgctl status

say "the ways back"
on 3 pgctl setup --yes --no-pooler --no-virtual-address
all_run "haproxy proxy"
await writes 1 5000
on 1 pgctl setup --yes --no-proxy
for n in 1 2 3; do await has $n ""; done
on 1 "! pgctl show-config | grep 'proxy\|6432\|192.0.0.8'"

say "a host that is down follows when it is back"
scripts/hosts.sh crash 3
await on 1 "pgctl list | grep 'Sync Standby' | grep -v db3"
on 1 "pgctl setup --yes --virtual-address $virtual --pooler" 2>&1 | grep -C 9 "db3 is unreachable"
scripts/hosts.sh power 3
await has 3 "$everything"
await writes 3 6432

say "one host can be an exception"
on 3 pgctl proxy remove --yes
on 1 pgctl setup --yes --no-pooler 2>&1 | grep -C 9 "db3 had its proxies removed"
is "what db3 runs" "$(runs 3)" ""
on 3 pgctl setup --yes --pooler
all_run "$everything"

say "a host that joins is refused without the packages, and follows with them"
on 3 pgctl leave --yes
on 3 dpkg -r keepalived >/dev/null 2>&1
line=$(on 1 pgctl token new)
refused "lacks keepalived" join 3 "$line"
on 3 'dpkg -i debs/keepalived* >/dev/null 2>&1'
join 3 "$line"
all_run "$everything"
await on 1 pgctl status
