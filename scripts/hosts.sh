#!/bin/sh
# hosts.sh: three bare Debians on a network of their own, each with its own systemd, for `make hosts-test` or to try things on.
#
#   hosts.sh boot [N]        db1, db2 and db3, or one of them, at 10.24.5.N and fd00:24:5::N, with PostgreSQL and etcd as packaged
#   hosts.sh on N COMMAND    runs a shell command as root on host N; without one, a shell
#   hosts.sh beside COMMAND  runs one where an application would be: in their network, and on none of them
#   hosts.sh serve COMMAND   starts a program of this machine there, such as an S3 server, which runs until `stop`
#   hosts.sh cut N, mend N   pulls its network cable, and puts it back
#   hosts.sh crash N         its power goes; `power N` boots it again
#   hosts.sh wipe N          the same, and its disk is a new one
#   hosts.sh root            prints where their Debian is, and makes it if need be
#   hosts.sh stop            all of them go, with their disks
#
# Needs root, network namespaces, overlay mounts and cgroup v2. Nothing outside can be reached from these hosts, nor they from
# there. What they share, a Debian, is made once, in some minutes, and kept in the cache; STATE=DIR names another place for it.
# HOSTS=NAME gives another three, apart from these. All three mount the same /srv, which outlives a wipe.
# SUITE=trixie, given to every command, makes them of another Debian than this machine's.
# NET=192.0.2 boots them in that network instead, without IPv6.
# IN_MEMORY=1 boots them with disks in memory, so that they notice nothing of what fills or slows this machine's.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

[ "$(id -u)" = 0 ] || fail "only root can start a systemd" "Run it by sudo."
suite=${SUITE:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
state=${STATE:-$(cache_directory)}
tag=pgctl-${HOSTS:-host}
base=$state/hosts-$suite disks=/var/tmp/${tag}s
groups=$(findmnt -n -o TARGET -t cgroup2 | head -n 1)

make_base() (
    mkdir -p "$state" && exec 9>"$base.lock" && flock 9 # hosts of another name may boot at the same time
    [ ! -e "$base/complete" ] || return 0
    command -v debootstrap >/dev/null || install_packages debootstrap
    say "making a Debian $suite in $base, some minutes"
    rm -rf "$base"
    mkdir -p "$base"
    unshare --mount --propagation private debootstrap --variant=minbase \
        --include=systemd,systemd-sysv,dbus,iproute2,procps,python3,postgresql,etcd-server,openssl,hostname \
        "$suite" "$base/root" >"$base/log" 2>&1 || fail "debootstrap failed" "Its reason stands at the end of $base/log."
    touch "$base/complete"
)

network() {
    net=${NET:-10.24.5}
    ip netns add $tag-switch
    ip -n $tag-switch link add br0 type bridge
    ip -n $tag-switch link set br0 up
    ip -n $tag-switch link set lo up
    ip -n $tag-switch address add $net.254/24 dev br0
    ip -n $tag-switch address add fd00:24:5::254/64 dev br0 nodad
    for n in 1 2 3; do
        ip netns add $tag-$n
        ip link add eth0 netns $tag-$n type veth peer name port$n netns $tag-switch
        ip -n $tag-switch link set port$n master br0 up
        ip -n $tag-$n link set lo up
        ip -n $tag-$n link set eth0 up
        ip -n $tag-$n address add $net.$n/24 dev eth0
        [ -n "${NET:-}" ] || ip -n $tag-$n address add fd00:24:5::$n/64 dev eth0 nodad
    done
}

# init_of N: the host's first process, as this machine sees it; fails when the host is off.
init_of() { head -n 1 "$groups/$tag-$1/init.scope/cgroup.procs" 2>/dev/null | grep .; }

on() { # N [COMMAND]
    init=$(init_of "$1") || fail "host $1 is off" "Run: $0 power $1"
    shift
    [ $# -gt 0 ] || set -- "exec bash -l"
    nsenter -t "$init" -m -u -i -n -p -C -r -w -- env -i HOME=/root USER=root LANG=C.UTF-8 TERM="${TERM:-dumb}" \
        PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "cd; $*"
}

power() { # N
    ! init_of "$1" >/dev/null || return 0
    ip -n $tag-switch link set "port$1" up
    disk=$disks/$1 group=$groups/$tag-$1
    mkdir -p "$group" "$disks/shared" "$disk/over/etc" "$disk/work" "$disk/root"
    echo "db$1" >"$disk/over/etc/hostname"
    [ -e "$disk/over/etc/hosts" ] || # as Debian's installer has it
        printf '127.0.0.1 localhost\n::1 localhost ip6-localhost\n127.0.1.1 db%s\n' "$1" >"$disk/over/etc/hosts"
    cat >"$disk/boot.sh" <<'END'
echo $$ >"$3/cgroup.procs"
exec nsenter --net="/run/netns/$4" unshare --mount --pid --uts --ipc --cgroup --fork --kill-child --propagation private sh -euc '
    mount -t overlay -o "lowerdir=$1,upperdir=$2/over,workdir=$2/work" overlay "$2/root"
    cd "$2/root"
    hostname "$(cat etc/hostname)"
    mount -t proc proc proc
    mount -o bind,ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount --bind "$2/../shared" srv
    mount -t tmpfs -o mode=755 tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    mkdir dev/pts dev/shm .old
    mount -t tmpfs -o mode=1777 tmpfs dev/shm
    mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
    for each in "null 3" "zero 5" "full 7" "random 8" "urandom 9"; do mknod -m 666 "dev/${each% *}" c 1 "${each#* }"; done
    mknod -m 666 dev/tty c 5 0
    pivot_root . .old
    umount --lazy /.old
    rmdir /.old
    exec env -i container=pgctl PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --system --show-status=no
' sh "$1" "$2"
END
    # No descriptor of the caller's, such as a lock, may live on in the host.
    setsid sh "$disk/boot.sh" "$base/root" "$disk" "$group" "$tag-$1" </dev/null >"$disk/console" 2>&1 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&- &
    echo $! >"$disk/pid"
    for _ in $(seq 200); do
        ! init_of "$1" >/dev/null || ! on "$1" systemctl is-system-running 2>/dev/null | grep -q 'running\|degraded' || return 0
        sleep 0.3
    done
    cat "$disk/console" >&2
    fail "host $1 did not boot" "Its console is above."
}

crash() { # N: without power it does not even refuse connections
    ip -n $tag-switch link set "port$1" down 2>/dev/null || true
    ! [ -e "$groups/$tag-$1/cgroup.kill" ] || echo 1 >"$groups/$tag-$1/cgroup.kill"
    for _ in $(seq 50); do
        [ -d "$groups/$tag-$1" ] || break
        find "$groups/$tag-$1" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
    # Its network namespace outlives it, and a virtual address must not.
    for each in $(ip -n "$tag-$1" -o address show dev eth0 2>/dev/null | awk '$4 ~ /\/(32|128)$/ { print $4 }'); do
        ip -n "$tag-$1" address delete "$each" dev eth0
    done
}

case ${1:-} in
boot)
    [ ! -e $disks ] || fail "there are hosts already" "Run: $0 stop"
    make_base
    [ -z "${IN_MEMORY:-}" ] || { mkdir "$disks" && mount -t tmpfs -o size=1T,mode=755 tmpfs "$disks"; }
    network
    for n in ${2:-1 2 3}; do power "$n"; done
    ;;
root) make_base && echo "$base/root" ;;
on) shift && on "$@" ;;
beside) shift && exec nsenter --net=/run/netns/$tag-switch --root="$base/root" --wd="$base/root" -- sh -c "$*" ;;
serve)
    shift && mkdir -p "$groups/$tag-services"
    setsid sh -c 'echo $$ >"$0/cgroup.procs" && exec "$@"' "$groups/$tag-services" nsenter --net=/run/netns/$tag-switch -- "$@" \
        </dev/null >>"$disks/services.log" 2>&1 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&- &
    ;;
cut) ip -n $tag-switch link set "port$2" down ;;
mend) ip -n $tag-switch link set "port$2" up ;;
crash) crash "$2" ;;
power) power "$2" ;;
wipe) crash "$2" && rm -rf "${disks:?}/$2" && power "$2" ;;
stop)
    for n in 1 2 3 services; do crash $n; done
    for n in 1 2 3 switch; do ip netns delete $tag-$n 2>/dev/null || true; done
    ! mountpoint -q "$disks" || umount --lazy "$disks"
    rm -rf $disks
    ;;
*) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//p;}' "$0" && exit 2 ;;
esac
