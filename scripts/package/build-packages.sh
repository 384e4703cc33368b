#!/bin/sh
# build-packages.sh DIRECTORY [TARGET...]: makes packages in DIRECTORY, and prints the path of each pgctl. It runs on Debian or Ubuntu.
#
# A target is a system of systems.txt with a processor, such as el9-amd64 or ubuntu24.04-arm64. The default is this machine, even
# if it is not listed. A package holds a virtual environment for /opt/pgctl, with the libraries that pgctl needs and the client
# of every DCS, since those of a system may be too old. It runs on the system's own Python. No program of a target is run here.
#
# Each target gets two packages. pgctl has the programs, and brings no server along, for a host may have its own. Debian's
# etcd-server, for example, would take over the unit and the data of another etcd. pgctl-full adds all that a new host needs.
set -eu
umask 022
out=$(realpath -m "${1:?name the directory for the packages}") && shift
cd "$(dirname "$0")/../.."
. scripts/lib.sh

# --- what every package holds and does ---------------------------------------------------------------------------------------

summary="keeps a PostgreSQL cluster available"
description="A daemon beside each server, pgctl-agent, and a command line, pgctl, by which
hosts become a cluster: pgctl setup on the first one, pgctl join on the next."
full_summary="pgctl with the servers that a new cluster needs"
full_description="Brings PostgreSQL, etcd, pgBackRest and the proxies along. It is not for a host
that runs any of them already, such as a member of a Patroni cluster."
majors=$(seq 19 -1 13)
recommended="pgbackrest, haproxy, pgbouncer, keepalived"

# An upgrade leaves the agent running: a restart moves the primary, so it is for an operator to request.
after_installation() {
    cat <<'END'
[ -d /etc/pgctl ] || mkdir -m 755 /etc/pgctl
(umask 022 && /opt/pgctl/bin/python -I -m compileall -q /opt/pgctl/lib)
# Bytecode keeps the directories of an earlier release. It is not removed beforehand, or an agent would start slowly meanwhile.
find /opt/pgctl/lib -name __pycache__ -prune -exec dirname {} + | while read -r directory; do
    set -- "$directory"/*.py
    [ -e "$1" ] || rm -r "$directory/__pycache__"
done
find /opt/pgctl/lib -type d -empty -delete
# A host that `pgctl setup` or `pgctl join` made gets this release's repairs at once.
[ ! -e /etc/pgctl/host.csr ] || (cd / && runuser -u postgres -- /opt/pgctl/bin/python -m pgctl.setup.repair)
# The units that were written for an installation by pip would hide those of the package.
[ ! -e /usr/local/lib/systemd/system/pgctl-units.service ] || /opt/pgctl/bin/python -I -m pgctl.setup.installation
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    # It only configures the proxies, which keep their connections and, until `pgctl upgrade`, their behaviour.
    systemctl try-restart --no-block pgctl-proxy
fi
END
}

# The package stays while a member needs it: the removal would end its agent, and an agent that ends stops its server.
before_removal() {
    cat <<'END'
for link in /etc/systemd/system/*.service.d/pgctl.conf; do
    [ -e "$link" ] || continue
    echo "pgctl: $link lets a unit of Patroni run pgctl-agent, so that member could not start again." >&2
    echo "Roll back first: stop the unit, remove that file, run systemctl daemon-reload, and start the unit." >&2
    exit 1
done
refuse() { # WHERE HOW_TO_STOP
    echo "pgctl: pgctl-agent runs $1. Without it, this member's PostgreSQL server would stop." >&2
    echo "If \`pgctl setup\` or \`pgctl join\` has made the member, run \`pgctl leave\` first." >&2
    echo "If it came from Patroni, roll back first: stop and disable the agent, and then enable and start Patroni's unit." >&2
    echo "To remove the package all the same, stop the agent and its server with \`$2\`." >&2
    exit 1
}
# This also covers the moment between a crash of the agent and its next start.
case $([ ! -d /run/systemd/system ] || systemctl is-active pgctl-agent) in
active | activating | reloading) refuse "in pgctl-agent.service" "systemctl stop pgctl-agent" ;;
esac
for process in $(grep -lszxE '(.*/)?pgctl-agent' /proc/[0-9]*/cmdline | cut -d / -f 3); do
    grep -qsz '^/opt/pgctl/bin/python' "/proc/$process/cmdline" || continue
    # An agent in a container has files of its own.
    if [ -d "/proc/$process/root/" ] && ! [ "/proc/$process/root/opt/pgctl" -ef /opt/pgctl ]; then continue; fi
    unit=$(sed -n 's|^0::/system\.slice/\(.*/\)\{0,1\}\([^/]*\.service\)$|\2|p' "/proc/$process/cgroup")
    [ -z "$unit" ] || refuse "in $unit" "systemctl stop $unit"
    refuse "as process $process" "kill $process"
done
if [ -d /run/systemd/system ]; then
    systemctl disable --now pgctl-proxy.path # first: it would start the next one again
    systemctl disable --now pgctl-proxy pgctl-agent pgctl-etcd pgctl-watchdog
    systemctl stop pgctl-keepalived pgctl-pgbouncer pgctl-haproxy
fi || exit
# Files that the package manager does not know would keep it from removing their directories.
[ ! -d /opt/pgctl/lib ] || find /opt/pgctl/lib -name __pycache__ -prune -exec rm -rf {} +
END
}

# Fills $root with the files of pgctl for $target, and $full with those of pgctl-full.
lay_out() {
    home=$root/opt/pgctl
    site=$home/lib/python$python/site-packages
    mkdir -p "$site" "$root/usr/bin" "$root/etc/pgctl"
    pip -qq install --no-compile --target "$site" $platform --find-links "$place/wheels" --constraint scripts/package/bundled.txt "${wheel}[all]" >&2
    bundled=$(basename -s .dist-info "$site"/*.dist-info | sed '/^pgctl_ha-/d; s/-/==/; s/_/-/g')
    unpinned=$(echo "$bundled" | grep -vixFf scripts/package/bundled.txt || true)
    [ -z "$unpinned" ] || fail "the package would bundle what is not pinned: $unpinned" "Add it to scripts/package/bundled.txt."
    rm "$site"/pgctl_ha-*/direct_url.json

    mv "$site/bin" "$home"
    sed -i '1s|.*|#!/opt/pgctl/bin/python|' "$home"/bin/*
    for name in python python3 "python$python"; do ln -s "/usr/bin/python$python" "$home/bin/$name"; done
    printf 'home = /usr/bin\ninclude-system-site-packages = false\n' >"$home/pyvenv.cfg"
    ln -s /opt/pgctl/bin/pgctl /opt/pgctl/bin/pgctl-agent "$root/usr/bin"

    # From where an administrator's own things are to where a package's are.
    mv "$site/share" "$root/usr"
    rm -rf "${site:?}/lib"
    install -Dm 644 -t "$root/usr/lib/systemd/system" systemd/pgctl-*
    sed -i 's|/usr/local/|/usr/|g' "$root"/usr/lib/systemd/system/pgctl-*.service
    install -Dm 644 systemd/policy/80-pgctl.preset "$full/usr/lib/systemd/system-preset/80-pgctl.preset"
    install -Dm 644 systemd/policy/needrestart.conf "$root/etc/needrestart/conf.d/pgctl.conf"

    scripts/package/licenses.sh "$site" "$root/usr/share/doc/pgctl/licenses"
    cat LICENSE - >"$root/usr/share/doc/pgctl/copyright" <<END

The package bundles these libraries, unchanged from PyPI, where their sources are. Their licences are in the folder licenses.

$bundled

psycopg2-binary holds libpq and what it links to. A .deb has links to the system's OpenSSL 3 in place of that copy:

$(ls "$site/psycopg2_binary.libs")

cryptography holds OpenSSL and Rust crates. Each crate without a file licenses/rust-* is used under Apache-2.0. The folders
*.dist-info/sboms below /opt/pgctl/lib name versions and origins.
END
}

# --- the two formats ---------------------------------------------------------------------------------------------------------

# Lets the bundled libpq use the system's OpenSSL, which Python loads anyway. A second copy would cost each agent 5 MiB, and miss
# the system's security updates. The RPM keeps that copy, because EL's builds of OpenSSL have not been tried.
share_openssl() {
    libraries=$site/psycopg2_binary.libs
    for name in libssl libcrypto; do
        copy=$(ls "$libraries/$name"-*.so.3) || fail "psycopg2-binary has no OpenSSL 3" "Pin a version that has, in bundled.txt."
        ln -sf "/usr/lib/$processor-linux-gnu/$name.so.3" "$copy"
    done
    later=$(grep -rahoE 'OPENSSL_3\.[0-9]+\.[0-9]+' "$libraries" "$site/psycopg2" | grep -vxF OPENSSL_3.0.0 | sort -u | xargs)
    [ -z "$later" ] || fail "psycopg2-binary needs $later, which not every system has" "Pin an earlier version in bundled.txt."
}

pack_deb() {
    [ -z "$processor" ] || share_openssl
    mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
    install -Dm 644 systemd/policy/apt.conf "$root/etc/apt/apt.conf.d/02autoremove-pgctl"
    # This saves each host some seconds, but only the same version of Python can do it.
    if [ "$python" = "$own_python" ]; then
        /usr/bin/python3 -m compileall -q -s "$root" -p / "$root/opt/pgctl/lib"
    fi
    mkdir "$root/DEBIAN"
    # With "~" the package for a later system is the newer one. The units reload their programs by /bin/kill, which is in procps.
    # apt installs nothing that is only suggested, but keeps it. So an update removes nothing that an earlier pgctl has brought.
    cat >"$root/DEBIAN/control" <<END
Package: pgctl
Version: $version~$system
Architecture: $architecture
Maintainer: The pgctl authors
Section: database
Priority: optional
Depends: python$python, libssl3t64 | libssl3, procps
Suggests: postgresql, $recommended, etcd-server, iproute2
Description: $summary
$(echo "$description" | sed 's/^/ /')
END
    find "$root/etc" -type f -printf '/etc/%P\n' | sort >"$root/DEBIAN/conffiles"
    printf '#!/bin/sh\n%s\n' "$(after_installation)" >"$root/DEBIAN/postinst"
    printf '#!/bin/sh\n[ "$1" = remove ] || exit 0\n%s\n' "$(before_removal)" >"$root/DEBIAN/prerm"
    chmod 755 "$root/DEBIAN/postinst" "$root/DEBIAN/prerm"
    package=pgctl_$version~${system}_$architecture.deb
    dpkg-deb -Zzstd -z3 --root-owner-group --build "$root" "$place/$package" >/dev/null

    mkdir "$full/DEBIAN"
    # Any server will do. "postgresql" alone would add the newest one where the repository of postgresql.org is in use.
    cat >"$full/DEBIAN/control" <<END
Package: pgctl-full
Version: $version~$system
Architecture: $architecture
Maintainer: The pgctl authors
Section: database
Priority: optional
Depends: pgctl (>= $version~$system), postgresql$(printf ' | postgresql-%s' $majors)
Recommends: $recommended, etcd-server, iproute2
Replaces: pgctl (<< $version~$system)
Description: $full_summary
$(echo "$full_description" | sed 's/^/ /')
END
    dpkg-deb -Zzstd --root-owner-group --build "$full" "$place/pgctl-full${package#pgctl}" >/dev/null
}

pack_rpm() {
    command -v rpmbuild >/dev/null || install_packages rpm
    package=pgctl-$version-1.$system.$processor.rpm
    # The bundled libraries stay as they are, and are offered to no other package. Only at %posttrans are the old files gone.
    cat >"$place/pgctl.spec" <<END
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w3.zstdio
%global _binary_filedigest_algorithm 8
Name: pgctl
Version: $version
Release: 1.$system
Summary: $summary
License: MIT
AutoReqProv: no
Requires: /usr/bin/python$python, findutils, hostname, systemd, util-linux
%description
$description
%package full
Summary: $full_summary
Requires: pgctl >= $version, ($(printf 'postgresql%s-server or ' $majors)postgresql-server)
Recommends: $recommended, etcd, iproute
%description full
$full_description
%install
cp -al "$root/." "$full/." "%{buildroot}"
%posttrans
$(after_installation)
%preun
[ "\$1" = 0 ] || exit 0
$(before_removal)
%files
/opt/pgctl
/usr/share/pgctl
/usr/share/doc/pgctl
$(find "$root/usr" -type d -name pgctl -prune -o ! -type d -printf '/usr/%P\n')
$(find "$root/etc" -type f -printf '%%config(noreplace) /etc/%P\n')
%files full
$(find "$full" -type f -printf '/%P\n')
END
    # /etc/pgctl is not listed: setup gives it to postgres, and rpm would give it back to root at each upgrade.
    rpmbuild -bb --target "$processor-linux" --define "_topdir $place/rpm" --define "_dbpath $place/rpm/db" --define "_rpmdir $place" \
        --define "_rpmfilename %%{NAME}${package#pgctl}" --define "_buildhost localhost" "$place/pgctl.spec" >"$place/log" 2>&1 ||
        fail "rpmbuild failed" "$(tail -n 9 "$place/log")"
}

# --- the run -----------------------------------------------------------------------------------------------------------------

# Sets system, architecture, processor, format, python and platform for $target. The last are pip's options for choosing wheels.
look_up() {
    system=${target%-*}
    architecture=${target##*-}
    processor=$(echo "$architecture" | sed -n 's/^amd64$/x86_64/p; s/^arm64$/aarch64/p')
    [ "$system" != ubuntu22.04 ] ||
        fail "Ubuntu 22.04 is not supported: its Python, etcd, HAProxy, PgBouncer and pgBackRest are too old" "Use Ubuntu 24.04 or later."
    format=$(awk -v name="$system" '$1 == name { print $2 }' scripts/package/systems.txt)
    python=$(awk -v name="$system" '$1 == name { print $3 }' scripts/package/systems.txt)
    if [ -n "$format" ] && [ -n "$processor" ]; then
        # EL 9 has the oldest glibc, 2.34.
        platform="--only-binary :all: --python-version $python --platform manylinux2014_$processor"
        platform="$platform $(seq -f "--platform manylinux_2_%g_$processor" 17 34)"
    elif [ "$target" = "$own" ]; then
        format=deb
        python=$own_python
        platform=
    else
        fail "there is no target \"$target\"" "The targets are: $(package_targets)."
    fi
}

command -v dpkg-deb >/dev/null || fail "there is no dpkg-deb on this machine" "Make the packages on Debian or Ubuntu."
own_python=
# Debian's testing and unstable have no number.
own=$(. /etc/os-release && echo "$ID${VERSION_ID:-$VERSION_CODENAME}")-$(dpkg --print-architecture)
[ $# -gt 0 ] || set -- "$own"
for target; do look_up; done
/usr/bin/python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
own_python=$(/usr/bin/python3 -c 'import sys; print("%d.%d" % sys.version_info[:2])')
[ "${own_python#3.}" -ge 11 ] || fail "/usr/bin/python3 is older than 3.11" "Make the packages on a newer release."

place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
# Python's own pip, from the archive that it comes in: to install it first would take longer than all else.
pip_archive=$(/usr/bin/python3 -c 'import ensurepip, glob
print(next(iter(glob.glob("/usr/share/python-wheels/pip-*.whl") + glob.glob(ensurepip.__path__[0] + "/_bundled/pip-*.whl"))))')
/usr/bin/python3 -m venv --without-pip "$place/tools"
pip() { "$place/tools/bin/python" "$pip_archive/pip" --disable-pip-version-check "$@"; }

say "making the wheel"
# PyPI has no wheel of python-etcd, and pip builds none for another system.
pip -qq wheel --no-deps --use-pep517 --wheel-dir "$place/wheels" --constraint scripts/package/bundled.txt . python-etcd >&2
wheel=$(echo "$place"/wheels/pgctl_ha-*.whl)
# For apt and dnf, "~" marks what comes before a release.
version=$(echo "${wheel##*/}" | cut -d - -f 2 | sed 's/\.dev/~/')

mkdir -p "$out"
root=$place/root
full=$place/full
for target; do
    say "making the package for $target"
    look_up
    lay_out
    "pack_$format"
    rm -rf "$root" "$full"
    mv "$place/$package" "$place/pgctl-full${package#pgctl}" "$out"
    echo "$out/$package"
done
