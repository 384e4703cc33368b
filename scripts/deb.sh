#!/bin/sh
# deb.sh: makes dist/pgctl_VERSION~SYSTEM_ARCHITECTURE.deb, for hosts with this machine's release of Debian or Ubuntu.
#
# It holds a virtual environment for /opt/pgctl, with the libraries that pgctl needs and the client of every DCS, since
# those of a release may be too old. It runs on the release's own Python. Prints the package's path.
set -eu
umask 022
cd "$(dirname "$0")/.."
. scripts/lib.sh

command -v dpkg-deb >/dev/null || fail "there is no dpkg-deb on this machine" "Make the package on Debian or Ubuntu."
python=$(interpreter /usr/bin/python3) && "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "/usr/bin/python3 is not there, or older than 3.11" "Install python3, or make the package on a newer release."
"$python" -c 'import ensurepip, venv' 2>/dev/null || install_packages python3-venv
# With "~" the package for a later system is the newer one. Debian's testing and unstable have no number.
version=$(scripts/version.sh --apt)
version=$version~$(. /etc/os-release && echo "$ID${VERSION_ID:-$VERSION_CODENAME}")

place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
root=$place/root
home=$root/opt/pgctl
mkdir -p "$root/DEBIAN" "$root/usr/bin" "$root/usr/lib" "$root/etc/pgctl"
chmod 755 "$root"

say "making the environment for /opt/pgctl"
scripts/source.sh "$place/source"
"$python" -m venv --without-pip "$home"
# Python's own pip, from the archive that it comes in: to install it first would take longer than all else.
pip=$("$python" -c 'import ensurepip, glob
print(next(iter(glob.glob("/usr/share/python-wheels/pip-*.whl") + glob.glob(ensurepip.__path__[0] + "/_bundled/pip-*.whl"))))')
"$python" "$pip/pip" -qq --disable-pip-version-check --python "$home/bin/python" install --no-compile \
    --constraint scripts/bundled.txt "$place/source[all]" >&2
bundled=$("$python" "$pip/pip" --disable-pip-version-check --python "$home/bin/python" list --format=freeze --exclude pgctl-ha)
unpinned=$(echo "$bundled" | tr _ - | grep -vixFf scripts/bundled.txt || true)
[ -z "$unpinned" ] || fail "the package would bundle what is not pinned: $unpinned" "Add it to scripts/bundled.txt."
find "$home/bin" "$home/pyvenv.cfg" -type f -exec sed -i "s|$home|/opt/pgctl|g" {} +
"$python" -m compileall -q -s "$root" -p / "$home/lib"

# From where an administrator's own things are to where a package's are.
mv "$home/share" "$root/usr/share"
mv "$home/lib/systemd" "$root/usr/lib/systemd"
mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
sed -i 's|/usr/local/|/usr/|g' "$root"/usr/lib/systemd/system/pgctl-*.service
ln -s /opt/pgctl/bin/pgctl /opt/pgctl/bin/pgctl-agent "$root/usr/bin"

scripts/licenses.sh "$home"/lib/python*/site-packages "$root/usr/share/doc/pgctl/licenses"
cat LICENSE - >"$root/usr/share/doc/pgctl/copyright" <<END

The package bundles these libraries, unchanged from PyPI, where their sources are. Their licences are in the folder licenses.

$bundled

psycopg2-binary holds libpq, OpenSSL, and what they link to:

$(ls "$home"/lib/python*/site-packages/psycopg2_binary.libs)

cryptography holds OpenSSL and Rust crates. Each crate without a file licenses/rust-* is used under Apache-2.0. The folders
*.dist-info/sboms below /opt/pgctl/lib name versions and origins. The LGPL is in /usr/share/common-licenses.
END

# Any server will do. "postgresql" alone would add the newest one where the repository of postgresql.org is in use.
servers=postgresql$(printf ' | postgresql-%s' $(seq 19 -1 13))
# The units reload their programs by /bin/kill, which is in procps.
cat >"$root/DEBIAN/control" <<END
Package: pgctl
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The pgctl authors
Section: database
Priority: optional
Depends: ${python##*/}, procps, $servers
Recommends: pgbackrest, etcd-server, haproxy, pgbouncer, keepalived, iproute2
Description: keeps a PostgreSQL cluster available
 A daemon beside each server, pgctl-agent, and a command line, pgctl, by which
 hosts become a cluster: pgctl setup on the first one, pgctl join on the next.
END
# An upgrade leaves the agent running: a restart moves the primary, so it is for an operator to request.
cat >"$root/DEBIAN/postinst" <<'END'
#!/bin/sh
[ ! -d /run/systemd/system ] || systemctl daemon-reload
# A host that `pgctl setup` or `pgctl join` made gets this release's repairs at once.
[ "$1" != configure ] || [ ! -e /etc/pgctl/host.csr ] || (cd / && runuser -u postgres -- /opt/pgctl/bin/python -m pgctl.setup.repair)
# It only configures the proxies, which keep their connections and, until `pgctl upgrade`, their behaviour.
[ "$1" != configure ] || [ ! -d /run/systemd/system ] || systemctl try-restart --no-block pgctl-proxy
END
mkdir -p "$root/usr/lib/systemd/system-preset"
cat >"$root/usr/lib/systemd/system-preset/80-pgctl.preset" <<'END'
# pgctl runs these programs by units of its own, if asked to. A preset counts only when a package is first installed.
disable haproxy.service
disable pgbouncer.service
disable keepalived.service
END
mkdir -p "$root/etc/needrestart/conf.d"
cat >"$root/etc/needrestart/conf.d/pgctl.conf" <<'END'
# A restart of the agent moves the primary, and etcd must restart on one host at a time. `pgctl upgrade` restarts what is due.
$nrconf{override_rc}{qr(^pgctl-)} = 0;
END
mkdir -p "$root/etc/apt/apt.conf.d"
cat >"$root/etc/apt/apt.conf.d/02autoremove-pgctl" <<'END'
// Debian protects only the versions of the servers that it manages itself, and a member's is not one of them.
APT::NeverAutoRemove { "^postgresql-[0-9]+(-.*)?$"; };
END
printf '%s\n' /etc/needrestart/conf.d/pgctl.conf /etc/apt/apt.conf.d/02autoremove-pgctl >"$root/DEBIAN/conffiles"
cat >"$root/DEBIAN/prerm" <<'END'
#!/bin/sh
[ "$1" = remove ] && [ -d /run/systemd/system ] || exit 0
systemctl disable --now pgctl-proxy.path # first: it would start the next one again
systemctl disable --now pgctl-proxy pgctl-agent pgctl-etcd pgctl-watchdog
systemctl stop pgctl-keepalived pgctl-pgbouncer pgctl-haproxy
END
chmod 755 "$root/DEBIAN/postinst" "$root/DEBIAN/prerm"

mkdir -p dist
dpkg-deb -Zzstd -z3 --root-owner-group --build "$root" dist >&2
echo "dist/pgctl_${version}_$(dpkg --print-architecture).deb"
