# What happens to Pods, to their network and to the API server, while a client writes.
make_cluster
write

timeline() { sql "$(primary)" "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"; }
replaced() { now=$(primary) && [ -n "$now" ] && [ "$now" != "$pod" ]; }
serving() { k get endpointslices -l kubernetes.io/service-name=prod -o 'jsonpath={.items[*].endpoints[*].addresses[0]}'; }
serves_alone() { [ "$(serving)" = "$(k get pod "$1" -o 'jsonpath={.status.podIP}')" ]; }
drop() { # RULE: in the node's own network
    node beside nft "add table ip trial; add chain ip trial input { type filter hook input priority 0; }; add rule ip trial input $1 drop"
}

forced_delete() {
    before=$(timeline)
    k delete pod "$pod" --force --grace-period=0 >/dev/null 2>&1
    sleep 30 # for which a switchover request would stand
    healthy
    [ "$(timeline)" -le $((before + 1)) ] || fail "the primary changed twice" "See pgctl events."
    if k logs "$pod" | grep -i "switchover" | grep -qv withdrawing; then
        fail "the new Pod took part in its predecessor's switchover" "Its log stands below."
    fi
}

rollout() { k rollout restart statefulset prod >/dev/null && k rollout status statefulset prod --timeout 600s >/dev/null; }

api_server_away() {
    before=$(timeline)
    node down kube-apiserver
    sleep 35
    writes_continue
    node up kube-apiserver
    healthy
    is "the timeline" "$(timeline)" "$before"
}

network_lost() {
    index=$(in_pod "$pod" cat /sys/class/net/eth0/iflink)
    link=$(node beside ip -o link | awk -F '[:@ ]+' -v n="$index" '$1 == n { print $2 }')
    node beside ip link set "$link" down
    await replaced
    writes_continue
    node beside ip link set "$link" up
}

# In failsafe mode the primary stays, and this trial would show nothing.
api_server_lost() {
    in_pod "$pod" pgctl edit-config --force -s failsafe_mode=false >/dev/null
    drop "ip saddr $(k get pod "$pod" -o 'jsonpath={.status.podIP}') tcp dport 6443"
    await replaced
    await serves_alone "$(primary)"
    writes_continue
    node beside nft delete table ip trial
    in_pod "$(primary)" pgctl edit-config --force -s failsafe_mode=true >/dev/null
}

api_server_lost_in_failsafe_mode() {
    drop "ip saddr $(k get pod "$pod" -o 'jsonpath={.status.podIP}') tcp dport 6443"
    sleep 25
    writes_continue
    serves_alone "$(primary)"
    node beside nft delete table ip trial
}

copy() {
    k debug "$pod" --image=pgctl --image-pull-policy=Never --profile=restricted --copy-to=copy -- sleep 600 >/dev/null
    await says "another agent looks after the data directory" k logs copy -c pgctl
    k delete pod copy --grace-period=3 >/dev/null
}

delete() { k delete pod "$pod" >/dev/null; }
switchover() { in_pod "$pod" pgctl switchover --force >/dev/null; }

trial "the primary's Pod is deleted" delete
trial "it is deleted by force" forced_delete
trial "a switchover" switchover
trial "a rolling restart" rollout
trial "the primary loses its network" network_lost
trial "it loses the API server" api_server_lost_in_failsafe_mode
trial "the same without failsafe_mode" api_server_lost
trial "kubectl debug --copy-to" copy
trial "the API server is away for 35 s" api_server_away
