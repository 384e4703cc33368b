#!/bin/sh
# kubernetes-node.sh COMMAND: a real Kubernetes of one node, in namespaces and cgroups of its own. It needs no image registry.
#
#   start            etcd, API server, controllers, scheduler, kube-proxy, containerd and kubelet; installs what is missing
#   stop             removes all of it, with its Pods and volumes; the images that were built stay
#   build ARGS       in place of `docker build ARGS`, such as: build -f kubernetes/Dockerfile -t pgctl .
#   load IMAGE       in place of `kind load docker-image IMAGE`
#   kubectl ARGS     as the administrator
#   beside COMMAND   runs it in the node's network, where kubectl works, and Services and Pods answer. There is no DNS
#   down PART        kills a part, such as kube-apiserver or kubelet, and keeps it off until `up PART`
#
# Needs root, Debian, cgroup v1 and micromamba. The node and the outside cannot reach each other, and it changes no address,
# firewall rule or kernel setting of the machine. Debian's image is not the official one: mmdebstrap makes it, of the release
# DEBIAN. Claims get one of sixty local volumes, each used once. NODE names the node's namespace, cgroups and directory,
# which has the logs of its parts.
set -eu
self=$(realpath "$0")
. "${self%/*}/../lib.sh"
name=${NODE:-pgctl-node} debian=${DEBIAN:-bookworm} cache=$(cache_directory)
version=1.34 node=10.25.0.1 pods=10.25.1.0/24 services=10.25.2.0/24 api_service=10.25.2.1
state=${TMPDIR:-/tmp}/$name base=debian:$debian-slim
export PATH="$cache/kubernetes-node-$version/bin:$PATH:/usr/sbin" KUBECONFIG="$state/kubeconfig"

beside() { nsenter --net="/run/netns/$name" -- "$@"; }
kube() { beside kubectl --cache-dir "$state/kubectl" "$@"; }
# The node's first process, unless its number has been given to another since.
init() { pid=$(cat "$state/pid" 2>/dev/null) && grep -qs "$name" "/proc/$pid/cgroup" && echo "$pid"; }
inside() { nsenter -t "$(init)" -m -n -p -- "$@"; }
images() { unshare --mount buildah --root "$cache/images" --runroot "$cache/images-run" --storage-driver overlay "$@"; }

await() { # WHAT COMMAND...
    what=$1 until=$(($(date +%s) + 120)) && shift
    until "$@" >"$state/said" 2>&1; do
        [ "$(date +%s)" -lt $until ] || fail "$what did not come up: $(tail -n 3 "$state/said")" "See $state/log."
        sleep 2
    done
}

install() {
    for program in containerd runc buildah mmdebstrap nft openssl /usr/lib/cni/bridge; do
        command -v $program >/dev/null ||
            install_packages containerd runc buildah mmdebstrap nftables openssl containernetworking-plugins
    done
    conda_environment kubernetes-node-$version \
        kubernetes-server=$version kubernetes-node=$version kubernetes-client=$version etcd >/dev/null
    images inspect --type image "$base" >/dev/null 2>&1 || make_base
}

make_base() {
    say "making a stand-in for $base, some minutes"
    unshare --mount mmdebstrap --quiet --variant=minbase \
        --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/info/*' \
        --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' \
        --aptopt='Acquire::Languages "none"' \
        --customize-hook='printf "#!/bin/sh\nexit 101\n" >"$1/usr/sbin/policy-rc.d" && chmod +x "$1/usr/sbin/policy-rc.d"' \
        --customize-hook='echo "DPkg::Post-Invoke {\"rm -f /var/cache/apt/archives/*.deb /var/cache/apt/*.bin\";};" >"$1/etc/apt/apt.conf.d/clean"' \
        "$debian" "$cache/base.tar"
    made=$(images from scratch)
    images add -q "$made" "$cache/base.tar" / >/dev/null
    images config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin --cmd 'sleep infinity' "$made"
    images commit -q --rm "$made" "$base" >/dev/null
    rm "$cache/base.tar"
}

build() { # Runs in the machine's network, and trusts whom the machine's pip trusts.
    printf '[global]\ncert = /run/trusted.crt\n' >"$cache/pip.conf"
    images bud --pull-never --layers --isolation chroot --format docker \
        --ulimit "nofile=$(ulimit -Hn):$(ulimit -Hn)" --ulimit nproc=4096:4096 \
        -v "${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}:/run/trusted.crt:ro" -v "$cache/pip.conf:/etc/pip.conf:ro" "$@"
}

load() { # IMAGE
    rm -f "$state/image.tar"
    images push -q "$1" "docker-archive:$state/image.tar:$1"
    inside ctr --namespace k8s.io images import "$state/image.tar"
    rm "$state/image.tar"
}

configure() {
    cd "$state"
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt 2>/dev/null
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=api -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
        -addext "subjectAltName=IP:$node,IP:$api_service" -keyout api.key -out api.crt 2>/dev/null
    openssl genrsa -out accounts.key 2048 2>/dev/null
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens
    : >resolv.conf
    cat >kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: it, contexts: [{name: it, context: {cluster: it, user: it}}],
 clusters: [{name: it, cluster: {server: "https://$node:6443", certificate-authority: $state/ca.crt}}],
 users: [{name: it, user: {token: "$token"}}]}
END
    sed -i '1i ---' kubeconfig # else it is taken for JSON
    # restrict_oom_score_adj, oomScoreAdj and maxOpenFiles: root may lack CAP_SYS_RESOURCE, so nothing asks for more than it has.
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$base"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$state/cni"}
END
    cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "ranges": [[{"subnet": "$pods"}]]}}]}
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
makeIPTablesUtilChains: false
resolvConf: $state/resolv.conf
volumePluginDir: /var/lib/volume-plugins
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%, imagefs.available: 0%}
END
    cat >proxy.yaml <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: $state/kubeconfig}
mode: nftables
clusterCIDR: $pods
oomScoreAdj: 0
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
END
}

network() { # The default route leads to a bridge without ports.
    ip netns add "$name"
    ip -n "$name" link set lo up
    ip -n "$name" link add node0 type bridge
    ip -n "$name" link set node0 up
    ip -n "$name" address add $node/24 dev node0
    ip -n "$name" route add default dev node0
    beside sysctl -q net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
}

# Each hierarchy's cgroup for the node lies below the caller's, whose limits therefore hold for it.
make_cgroups() {
    grep -v '^0:' /proc/self/cgroup | while IFS=: read -r _ kind path; do
        group=/sys/fs/cgroup/${kind#name=}${path%/}/$name
        mkdir -p "$group"
        [ "$kind" != cpuset ] || for each in cpus mems; do cat "$group/../cpuset.$each" >"$group/cpuset.$each"; done
        [ ! -e "$group/cpu.shares" ] || echo 10240 >"$group/cpu.shares" # else all of the node weighs as much as one process
        echo "$kind $group"
    done >"$state/cgroups"
}

keep() { # PROGRAM ARGS: runs it again whenever it ends, unless it is down
    while :; do
        [ -e "$state/$1.down" ] || { "$@" >>"$state/log/$1.log" 2>&1 & echo $! >"$state/$1.pid" && wait $!; } || true
        rm -f "$state/$1.pid"
        sleep 1
    done &
}

boot() { # The node's first process.
    hostname node
    mount -t proc proc /proc
    for each in vm kernel; do mount -o bind,ro /proc/sys/$each /proc/sys/$each; done
    # kubelet insists on these settings of the whole kernel. It is shown plain files, and the machine keeps its own values.
    for each in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
        shown=$state/shown-$(basename "${each%=*}")
        echo "${each#*=}" >"$shown" && mount --bind "$shown" "/proc/sys/${each%=*}"
    done
    mount --bind /dev/null /dev/kmsg
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    while read -r kind _; do
        mkdir "/sys/fs/cgroup/${kind#name=}"
        mount -t cgroup -o "$(echo "$kind" | sed 's/^name=/none,&/')" cgroup "/sys/fs/cgroup/${kind#name=}"
    done <"$state/cgroups"
    mount -t tmpfs -o mode=755 tmpfs /run
    mount --bind "$state/lib" /var/lib
    mount --bind "$state/log" /var/log
    mount --make-rshared /
    cd "$state"
    keep etcd --data-dir /run/etcd
    keep containerd --config containerd.toml
    keep kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node --service-cluster-ip-range $services \
        --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode RBAC \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file accounts.key \
        --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
    until kubectl --cache-dir kubectl get --raw /readyz >/dev/null 2>&1; do sleep 2; done
    # With its election, as kubeadm has it: it ends when the API server is away, and so begins again without stale caches.
    keep kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --root-ca-file ca.crt \
        --service-account-private-key-file accounts.key --flex-volume-plugin-dir /var/lib/volume-plugins
    keep kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
    keep kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip $node
    keep kube-proxy --config proxy.yaml
    wait
}

volumes() {
    cat <<END
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
 metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
END
    for n in $(seq 60); do
        mkdir -p -m 755 "$state/volumes/$n"
        cat <<END
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk-$n}, spec: {storageClassName: local, capacity: {storage: 10Gi},
 accessModes: [ReadWriteOnce], local: {path: $state/volumes/$n},
 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node]}]}]}}}}
END
    done
}

start() {
    [ -d /sys/fs/cgroup/memory ] || fail "this machine has no cgroup v1" "Boot it with systemd.unified_cgroup_hierarchy=0."
    [ ! -e "$state" ] || fail "$state exists" "Run: $0 stop"
    install
    mkdir -p "$state/cni" "$state/lib" "$state/log"
    : >"$state/is-a-node"
    configure
    network
    make_cgroups
    setsid sh -euc 'while read -r _ group; do echo $$ >"$group/cgroup.procs"; done <"$1/cgroups"
        exec nsenter --net="/run/netns/$2" unshare --mount --pid --uts --ipc --cgroup --fork --kill-child --propagation private \
            env -i PATH="$PATH" TMPDIR="${1%/*}" NODE="$2" DEBIAN="$3" sh "$4" boot' sh "$state" "$name" "$debian" "$self" \
        </dev/null >"$state/log/boot.log" 2>&1 &
    await "the node's first process" pgrep -P $!
    cp "$state/said" "$state/pid"
    await containerd inside ctr version
    load "$base" >/dev/null
    await "the node" kube wait --for condition=Ready node/node --timeout 5s
    await "the controllers" kube get serviceaccount default
    volumes | kube apply -f - >/dev/null
    kube get nodes
}

stop() {
    [ -e "$state/is-a-node" ] || return 0
    ! pid=$(init) || kill -9 "$pid" # and with it all of its namespace
    [ ! -e "$state/cgroups" ] || while read -r _ group; do
        for _ in $(seq 100); do
            [ -d "$group" ] || break
            find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
        done
    done <"$state/cgroups"
    ip netns delete "$name" 2>/dev/null || true
    rm -rf "$state"
}

[ "$(id -u)" = 0 ] || fail "only root can run a node" "Run it by sudo."
command=${1:-} && shift $(($# > 0))
case $command in
start | stop | boot | install | load) $command "$@" ;;
beside) exec nsenter --net="/run/netns/$name" -- "$@" ;;
build) install && build "$@" ;;
kubectl) kube "$@" ;;
down) : >"$state/$1.down" && inside sh -c 'kill -9 "$(cat "$1")"' sh "$state/$1.pid" ;;
up) rm -f "$state/$1.down" ;;
*) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//p;}' "$0" && exit 2 ;;
esac
