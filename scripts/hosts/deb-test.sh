#!/bin/sh
# deb-test.sh [PACKAGE]: installs PACKAGE, or that of `make deb`, on a Debian of its own, where a real systemd runs, and sees
# it start a server, survive a crash and an upgrade, and go again without a trace but its configuration. Needs root; see hosts.sh.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

package=${1:-$(scripts/deb.sh)}
trap 'scripts/hosts.sh stop' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
scripts/hosts.sh boot 1
scripts/hosts.sh on 1 'cat >pgctl.deb' <"$package"
scripts/hosts.sh on 1 'cat >try.sh && timeout 180 sh -eu try.sh' <<'END' ||
file=/etc/pgctl/pgctl.yaml
agent() { systemctl show -P MainPID pgctl-agent; }
server() { head -n 1 /var/lib/postgresql/data/postmaster.pid; }
fails() { ! "$@"; } # set -e ignores a command that begins with !
healthy() { for _ in $(seq 90); do ! pgctl list --check >/dev/null 2>&1 || return 0; sleep 1; done; pgctl list --check; }

ip address add 192.0.2.1/24 dev lo
systemctl disable --now postgresql

echo "It installs, and waits for its configuration"
dpkg -i pgctl.deb
fails systemctl is-active pgctl-agent
pgctl-agent --generate-sample-config $file
chown postgres $file
sed -i -e '/^etcd3:/,/^postgresql:/{/^postgresql:/!d}' $file
printf 'sqlite: {path: /var/lib/postgresql/store.db}\n' >>$file
pgctl-agent --validate-config $file

echo "It keeps the servers that an earlier release has brought along"
apt-mark auto etcd-server postgresql >/dev/null
apt-get -s autoremove >removals
fails grep -E '^Remv (etcd|postgresql)' removals

echo "It starts"
systemctl enable --now pgctl-agent
healthy
pgctl list

echo "Python and libpq share the system's OpenSSL"
[ "$(grep -o '/.*/libssl.*' "/proc/$(agent)/maps" | sort -u)" = "$(realpath /usr/lib/*/libssl.so.3)" ]

echo "A crash of the agent leaves the server alone, and so does an upgrade"
before=$(server) killed=$(agent)
kill -9 "$killed"
now=$killed
while [ "$now" = "$killed" ] || [ "$now" = 0 ]; do sleep 0.2; now=$(agent); done
install -D /dev/null /opt/pgctl/lib/former/__pycache__/module.pyc
dpkg -i pgctl.deb
[ ! -e /opt/pgctl/lib/former ]
echo "agent: $now, then $(agent); server: $before, then $(server)"
[ "$(agent) $(server)" = "$now $before" ]

echo "It stays while its agent runs, in whichever unit"
fails dpkg -r pgctl
[ "$(agent) $(server)" = "$now $before" ]
systemctl stop pgctl-agent
systemd-run --unit other -p Type=notify -p User=postgres pgctl-agent $file
fails dpkg -r pgctl 2>refusal
grep 'systemctl stop other.service' refusal
systemctl stop other

echo "It goes, and leaves nothing but its configuration"
dpkg -r pgctl
fails pgrep postgres
fails systemctl cat pgctl-agent 2>/dev/null
[ "$(find /etc /usr /opt -name '*pgctl*' 2>/dev/null | sort | tr '\n' ' ')" = \
    "/etc/apt/apt.conf.d/02autoremove-pgctl /etc/needrestart/conf.d/pgctl.conf /etc/pgctl $file " ]
END
    fail "the package does not do all of this" "The last line above tells where it ended."
say "all of this works"
