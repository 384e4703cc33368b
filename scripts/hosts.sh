#!/bin/sh
# hosts.sh: up to six bare Debians on two networks of their own, each with its own systemd, for tests/hosts or to try things on.
#
#   hosts.sh boot [N...]     boots db1, db2 and db3, or the hosts that are named, with PostgreSQL and etcd as packaged
#   hosts.sh on N COMMAND    runs a shell command as root on host N; without one, a shell
#   hosts.sh beside COMMAND  runs one where an application would be: in their networks, and on none of them
#   hosts.sh serve COMMAND   starts a program of this machine there, such as an S3 server, which runs until `stop`
#   hosts.sh cut N, mend N   pulls its network cable, and puts it back
#   hosts.sh split, unite    separates the two networks, and connects them again
#   hosts.sh crash N         its power goes; `power N` boots it again, or for the first time
#   hosts.sh wipe N          the same, and its disk is a new one
#   hosts.sh save DIR        as `stop`, but their disks are kept in DIR
#   hosts.sh restore DIR     as `boot`, with copies of those disks
#   hosts.sh root            prints where their Debian is, and makes it if need be
#   hosts.sh name            prints their name: their disks are in /var/tmp/NAME, and `beside` is the namespace NAME-switch
#   hosts.sh stop            all of them go, with their disks
#
# Hosts 1 to 3 are at 10.24.5.N and fd00:24:5::N, and hosts 4 to 6 at 10.24.6.N and fd00:24:6::N. A router at 254 connects the two.
# Needs root, network namespaces, overlay mounts and cgroup v2. Nothing outside can be reached from these hosts, nor they from
# there. What they share, a Debian, is made once, in some minutes, and kept in the cache; STATE=DIR names another place for it.
# Each checkout has hosts of its own, and HOSTS=NAME gives further ones. All of a set mount the same /srv, which outlives a wipe.
# SUITE=trixie, given to every command, makes them of another Debian than this machine's.
# ONE_NETWORK=1 boots all six in the first network. NET=192.0.2 gives that one other addresses, and no host has IPv6 then.
# SECOND_NET=198.51.100 gives the second network other addresses.
# IN_MEMORY=1 boots them with disks in memory, so that they notice nothing of what fills or slows this machine's.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

[ "$(id -u)" = 0 ] || fail "only root can start a systemd" "Run it by sudo."
suite=${SUITE:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
state=${STATE:-$(cache_directory)}
tag=pgctl-hosts-${HOSTS:-$(pwd -P | cksum | cut -d ' ' -f 1)}
base=$state/hosts-$suite disks=/var/tmp/$tag
groups=$(findmnt -n -o TARGET -t cgroup2 | head -n 1)
# Where the processors are still shared by cgroup v1, the hosts need groups there too.
shares=$(findmnt -n -o TARGET -t cgroup -O cpu | head -n 1)

make_base() { make_debian "$suite" "$base" systemd,systemd-sysv,dbus,iproute2,procps,python3,postgresql,etcd-server,openssl,hostname; }

# network NUMBER PREFIX OTHER_NUMBER OTHER_PREFIX N...: a bridge with these hosts, and their routes to the other network.
network() {
    bridge=br$1 four=$2 six=fd00:24:$(($1 + 5)): other_four=$4 other_six=fd00:24:$(($3 + 5)):
    shift 4
    ip -n $tag-switch link add $bridge up type bridge
    ip -n $tag-switch address add $four.254/24 dev $bridge
    ip -n $tag-switch address add $six:254/64 dev $bridge nodad
    for n; do
        ip netns add $tag-$n
        ip link add eth0 netns $tag-$n type veth peer name port$n netns $tag-switch
        ip -n $tag-switch link set port$n master $bridge up
        ip -n $tag-$n link set lo up
        ip -n $tag-$n link set eth0 up
        ip -n $tag-$n address add $four.$n/24 dev eth0
        ip -n $tag-$n route add $other_four.0/24 via $four.254
        [ -z "${NET:-}" ] || continue
        ip -n $tag-$n address add $six:$n/64 dev eth0 nodad
        ip -n $tag-$n route add $other_six:/64 via $six:254
    done
}

# The place for the disks, and the networks.
prepare() {
    make_base
    mkdir "$disks" || fail "there are hosts already" "Run: $0 stop"
    [ -z "${IN_MEMORY:-}" ] || mount -t tmpfs -o size=1T,mode=755 tmpfs "$disks"
    ip netns add $tag-switch
    ip -n $tag-switch link set lo up
    nsenter --net=/run/netns/$tag-switch sh -ec 'cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding'
    if [ -n "${ONE_NETWORK:-}" ]; then first="1 2 3 4 5 6" second=; else first="1 2 3" second="4 5 6"; fi
    network 0 "${NET:-10.24.5}" 1 "${SECOND_NET:-10.24.6}" $first
    network 1 "${SECOND_NET:-10.24.6}" 0 "${NET:-10.24.5}" $second
}

# barrier add|delete: packets that the router would pass on are lost without a word. Its own addresses still answer.
barrier() {
    for bridge in br0 br1; do
        for family in -4 -6; do ip $family -n $tag-switch rule "$1" iif $bridge blackhole; done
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
    [ -e "$disk/over/etc/hostname" ] || echo "db$1" >"$disk/over/etc/hostname"
    [ -e "$disk/over/etc/hosts" ] || # as Debian's installer has it
        printf '127.0.0.1 localhost\n::1 localhost ip6-localhost\n127.0.1.1 db%s\n' "$1" >"$disk/over/etc/hosts"
    cat >"$disk/boot.sh" <<'END'
echo $$ >"$3/cgroup.procs"
[ -z "$5" ] || echo $$ >"$5/cgroup.procs"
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
    # A host gets its share of the processors as a whole, so that priorities count within it, as on a machine of its own.
    share=${shares:+$shares/$tag-$1}
    [ -z "$share" ] || { mkdir -p "$share" && echo 4096 >"$share/cpu.shares"; }
    # No descriptor of the caller's, such as a lock, may live on in the host.
    setsid sh "$disk/boot.sh" "$base/root" "$disk" "$group" "$tag-$1" "$share" </dev/null >"$disk/console" 2>&1 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&- &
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
    [ -z "$shares" ] || rmdir "$shares/$tag-$1" 2>/dev/null || true
    # Its network namespace outlives it, and a virtual address must not.
    for each in $(ip -n "$tag-$1" -o address show dev eth0 2>/dev/null | awk '$4 ~ /\/(32|128)$/ { print $4 }'); do
        ip -n "$tag-$1" address delete "$each" dev eth0
    done
}

at_once() { # FUNCTION N...
    action=$1 started= status=0
    shift
    for n; do
        $action "$n" &
        started="$started $!"
    done
    for each in $started; do wait "$each" || status=$?; done
    return $status
}

stop() {
    at_once crash 1 2 3 4 5 6 services
    for n in 1 2 3 4 5 6 switch; do ip netns delete $tag-$n 2>/dev/null || true; done
    ! mountpoint -q "$disks" || umount --lazy "$disks"
    rm -rf $disks
}

case ${1:-} in
boot)
    shift
    prepare
    at_once power ${*:-1 2 3}
    ;;
save)
    [ ! -e "$2" ] || fail "\"$2\" exists already" "Name a new directory."
    at_once crash 1 2 3 4 5 6
    mkdir -p "$2" && mv "$disks/shared" "$disks"/[1-6] "$2"
    stop
    ;;
restore)
    [ -d "$2/shared" ] || fail "there are no saved hosts in $2" "Save some: $0 save $2"
    prepare
    cp -a --sparse=always "$2"/* "$disks"
    at_once power $(cd "$disks" && echo [1-6])
    ;;
name) echo "$tag" ;;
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
split) barrier add ;;
unite) barrier delete ;;
crash) crash "$2" ;;
power) power "$2" ;;
wipe) crash "$2" && rm -rf "${disks:?}/$2" && power "$2" ;;
stop) stop ;;
*) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//p;}' "$0" && exit 2 ;;
esac
