#!/bin/sh
# packages.sh [NAME...]: PostgreSQL and pgBackRest (this release's, and the newest), etcd (this release's, and 3.5), Consul,
# ZooKeeper, HAProxy, PgBouncer, Barman, Prometheus, spin, a browser, a German locale and the packages NAME..., by apt; a later
# PostgreSQL from conda-forge, Patroni from PyPI, and the drivers of drivers.sh. Starts no server of its own.
# kube-apiserver is in no package of Debian: it comes from conda-forge when it is named, and else taken only if it is at hand.
# The name `emulators` brings the servers for the slow tests of Azure, SFTP and a bucket with versions.
#
# Says at the end what is there and what is missing, with the command that brings it. What cannot be had does not keep the
# rest away: the tests that need it are skipped. Fails only when a package that every release has cannot be installed.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

packages=
how=--at-hand
for name in "$@"; do
    case $name in
    kube-apiserver) how= ;;
    emulators) (need_emulators) || failed=1 ;;
    *) packages="$packages $name" ;;
    esac
done

# All use of apt is here, one call after the other: in a container, an update of its lists deletes what another has downloaded.
from_debian() {
    # One call of apt for all packages takes half the time of a call for each. Here install_packages only names them.
    lacking=$(
        install_packages() { echo "$@"; }
        need_etcd; need_zookeeper; need_balancers; need_backups
        browser >/dev/null || need_browser
        for each in patchelf apprise curl git spin strace zsh; do command -v $each >/dev/null || echo $each; done
        command -v etcdctl >/dev/null || echo etcd-client
        { command -v cc && [ -e /usr/include/time.h ]; } >/dev/null || echo gcc libc6-dev
        command -v ip >/dev/null || echo iproute2
        command -v systemd-analyze >/dev/null || echo systemd
        command -v php >/dev/null || echo php-cli php-pgsql
    )
    # shellcheck disable=SC2086
    [ -z "$lacking" ] || install_packages $lacking
    need_newer_etcd && need_consul && need_prometheus && need_newest_pgbackrest && need_german && scripts/develop/drivers.sh
}
# shellcheck disable=SC2086
from_conda_forge() { need_later_postgresql && need_s3 && scripts/develop/kube-apiserver.sh $how; }
from_pypi() { scripts/develop/peer.sh && scripts/develop/peer.sh 3.0; }

failed=
(need_postgresql) || failed=1
# The three sources are used at the same time. Unlike jobs in the background, the commands of a pipeline hear Ctrl-C.
(from_debian) >/dev/null | (from_conda_forge) >/dev/null | (from_pypi) >/dev/null || true

# What failed there is tried by itself, in a shell of its own, and says why it fails.
later=$(need_later_postgresql) || say "going on without a later PostgreSQL"
newest=$(need_newest_postgresql) || say "going on without the newest PostgreSQL"
(need_etcd) || failed=1
(need_newer_etcd >/dev/null) || say "going on without a newer etcd"
(need_consul) || say "going on without Consul"
(need_zookeeper) || failed=1
(need_balancers) || failed=1
(need_backups) || failed=1
(need_newest_pgbackrest) || say "going on without the newest pgBackRest"
(need_s3) || say "going on without an S3 server"
(need_gcs) || say "going on without an emulator of Google Cloud Storage"
(need_prometheus >/dev/null) || say "going on without Prometheus"
patroni=$(scripts/develop/peer.sh) || say "going on without Patroni"
oldest_patroni=$(scripts/develop/peer.sh 3.0) || say "going on without Patroni 3.0"
drivers=$(scripts/develop/drivers.sh) || say "going on without the drivers of applications"
(need_german) || say "going on without a German locale"
(need_browser >/dev/null) || say "going on without a browser"
# shellcheck disable=SC2086
[ -z "$packages" ] || (install_packages $packages) || failed=1
# shellcheck disable=SC2086
kube=$(scripts/develop/kube-apiserver.sh $how) || { kube=; [ -n "$how" ] || failed=1; }

# tell NAME PLACE COMMAND: a line of the list; COMMAND is what brings it.
tell() {
    if [ -n "$2" ]; then printf '%-15s %s\n' "$1" "$2"; else printf '%-15s missing: %s\n' "$1" "$3"; fi
}

PATH=$PATH:$(cache_directory):/usr/sbin
zookeeper=
! has_zookeeper || zookeeper=/usr/share/java/zookeeper.jar
tell PostgreSQL "$(postgresql_directory)" 'apt-get install postgresql'
tell 'a later one' "$later" 'make services, with micromamba in PATH'
tell 'the newest one' "$newest" 'make services'
tell etcd "$(command -v etcd || true)" 'apt-get install etcd-server'
tell 'a newer etcd' "$(command -v etcd-3.5 || true)" 'scripts/develop/unpack.sh trixie etcd-server usr/bin/etcd etcd-3.5'
tell Consul "$(command -v consul || true)" 'scripts/develop/unpack.sh bullseye consul usr/bin/consul, or put the program into PATH'
tell ZooKeeper "$zookeeper" 'apt-get install zookeeper'
tell HAProxy "$(command -v haproxy || true)" 'apt-get install haproxy'
tell PgBouncer "$(command -v pgbouncer || true)" 'apt-get install pgbouncer'
tell pgBackRest "$(command -v pgbackrest || true)" 'apt-get install pgbackrest'
tell 'the newest one' "$(command -v pgbackrest-newest || true)" 'make services'
tell 'an S3 server' "$(command -v rclone || true)" 'make services, with micromamba in PATH'
tell 'a GCS server' "$(command -v gcp-storage-emulator || true)" 'make services'
tell 'other storage' "$(command -v azurite-blob || true)" 'make services SERVICES=emulators'
tell Barman "$(command -v barman || true)" 'apt-get install barman'
tell promtool "$(command -v promtool || true)" 'scripts/develop/unpack.sh bookworm prometheus usr/bin/promtool'
tell Prometheus "$(command -v prometheus || true)" 'scripts/develop/unpack.sh bookworm prometheus usr/bin/prometheus'
tell Patroni "$patroni" scripts/develop/peer.sh
tell 'Patroni 3.0' "$oldest_patroni" 'scripts/develop/peer.sh 3.0'
tell drivers "$drivers" scripts/develop/drivers.sh
tell 'a browser' "$(browser || true)" 'apt-get install chromium'
tell 'a C compiler' "$(command -v cc || true)" 'apt-get install gcc libc6-dev'
tell spin "$(command -v spin || true)" 'apt-get install spin'
tell kube-apiserver "$kube" 'make services SERVICES=kube-apiserver'
[ -z "$failed" ]
