# Three hosts get this package over the last one before 1.0, and then over itself as a later release, while an application
# writes. Each time `status` names the agents, and one `pgctl upgrade` restarts them all with one switchover.
[ "$ip" = 4 ] || { say "once is enough" && exit; }
earlier=$(scripts/hosts-deb.sh 4c53d842)
boot "$earlier"
set_up
write
settings=$(on 1 pgctl show-config)

processes() { for n in 1 2 3; do on $n 'systemctl show -P MainPID pgctl-agent pgctl-etcd; pgrep -xo postgres'; done; }
timeline() { sql "$(with_role 1 Leader)" "select substr(pg_walfile_name(pg_current_wal_lsn()), 8, 1)"; }
named() { on 1 pgctl status | tr -s ' \n' ' ' | grep -o "Update: $1"; } # WORDS

upgrade() { # N: run on that host
    before=$(timeline)
    on "$1" 'pgctl status && pgctl upgrade --check && pgctl upgrade --force'
    is "the timeline" "$(timeline)" $((before + 1))
    is "the number of agents of the installed release" "$(on 1 'pgctl version prod | grep -cF "pgctl $(pgctl --version | cut -d " " -f 2) "')" 3
    healthy 1
    on 1 'pgctl status >status && ! grep Update: status && pgctl upgrade | grep "Nothing to do"'
    is "the cluster's settings" "$(on 1 pgctl show-config)" "$settings"
    writes_continue
    all_there
}

say "an agent is restarted only where the package is installed"
before=$(processes)
install 1
on 1 pgctl upgrade --check | tr -s ' \n' ' ' | grep -o 'db2: the agent runs.*no later release'

say "the package restarts no agent, no server and no etcd"
for n in 2 3; do install $n; done
is "the processes" "$(processes)" "$before"
named "the agent of db1, db2, db3 still runs pgctl 0.1.0"
upgrade 1

say "a later release, and PostgreSQL's program replaced as apt does it"
dpkg-deb -R "$package" "$place/later"
sed -i 's/^__version__ = .*/__version__ = "99.0.0"/' "$place"/later/opt/pgctl/lib/python*/site-packages/pgctl/__init__.py
sed -i 's/^Version: .*/Version: 99.0.0/' "$place/later/DEBIAN/control"
dpkg-deb -Znone --build "$place/later" "$place/later.deb" >/dev/null
for n in 1 2 3; do
    install $n "$place/later.deb"
    on $n 'cd /usr/lib/postgresql/*/bin && cp -p postgres new && mv new postgres'
done
await named "the agent of db1, db2, db3 still runs pgctl [^ ]* and 99.0.0 is installed"
await named "the server of db1, db2, db3 still runs binaries"
upgrade 3
