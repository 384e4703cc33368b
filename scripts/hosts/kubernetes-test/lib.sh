# Sourced before each part of kubernetes-test.sh. The cluster is prod, in the namespace $namespace.
[ -n "${PGCTL_VENV:-}" ] || { found=$(scripts/develop/env.sh) && eval "$found"; }
need_postgresql
place=$(mktemp -d) namespace='' namespaces='' background='' writer=''

node() { scripts/hosts/kubernetes-node.sh "$@"; }
k() { node kubectl --namespace "$namespace" "$@"; }
in_pod() { where=$1 && shift && k exec "$where" -- "$@"; }
primary() { k get pods -l role=primary -o 'jsonpath={.items[*].metadata.name}'; }
standby() { k get pods -l role=replica -o 'jsonpath={.items[0].metadata.name}'; }
sql() { in_pod "$1" psql -XAtq -v ON_ERROR_STOP=1 -d shop -c "$2"; } # POD STATEMENT
address() { k get service "$1" -o 'jsonpath={.spec.clusterIP}'; }
secret() { k get secret "$1" -o "jsonpath={.data.$2}" | base64 -d; }

is() { [ "$2" = "$3" ] || fail "$1 is \"$2\", not \"$3\"" "The Pods' logs stand below."; }
says() { # PATTERN COMMAND...: whether its output has the pattern, whatever its status
    pattern=$1 && shift
    "$@" >"$place/output" 2>&1 || true
    grep -q -- "$pattern" "$place/output" || { cat "$place/output" >&2 && return 1; }
}
await() { # COMMAND...
    until=$(($(date +%s) + 300))
    until "$@" >"$place/awaited" 2>&1; do
        [ "$(date +%s)" -lt $until ] || fail "waited in vain for: $*" "Its last output: $(cat "$place/awaited")"
        sleep 2
    done
}

clean_up() {
    status=$?
    # shellcheck disable=SC2086
    [ -z "$writer$background" ] || kill $writer $background
    [ $status = 0 ] || k logs -l cluster-name=prod --prefix --tail 25 >&2 || true
    # shellcheck disable=SC2086
    [ $status != 0 ] && [ -n "${KEEP:-}" ] || node kubectl delete namespace $namespaces >/dev/null
    rm -rf "$place"
}
trap clean_up EXIT

new_namespace() {
    namespace=$part-$(date +%s) && namespaces="$namespaces $namespace"
    node kubectl create namespace "$namespace" >/dev/null
    node kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted >/dev/null
    node beside kubernetes/secrets.sh "$namespace" >/dev/null
}
apply() { k apply -f "kubernetes/${MODE:-configmaps}.yaml" -f "${1:-kubernetes/cluster.yaml}" >/dev/null; }

_healthy() {
    roles=$(k get pods -l cluster-name=prod -o 'jsonpath={range .items[*]}{.metadata.deletionTimestamp}{.metadata.labels.role}-{.status.containerStatuses[0].ready}{"\n"}{end}')
    echo "$roles"
    [ "$(echo "$roles" | sort | xargs)" = "$({ echo primary-true && yes replica-true; } | head -n "$1" | xargs)" ] &&
        in_pod prod-0 pgctl status | tee "$place/status" && grep -q "prod: healthy" "$place/status" &&
        { [ "$1" = 1 ] || grep -q "no data loss" "$place/status"; }
}
healthy() { await _healthy "${1:-3}"; } # [PODS]

make_cluster() {
    new_namespace
    apply
    healthy
    echo "CREATE ROLE shop LOGIN PASSWORD 'for-trials'; CREATE DATABASE shop OWNER shop" | k exec -i "$(standby)" -- pgctl psql
    sql "$(primary)" "SET ROLE shop; CREATE TABLE written (n bigint PRIMARY KEY)"
}

# The string that pgctl recommends. The node has no DNS, so the Service's address is added to its name.
application_dsn() {
    secret prod-tls 'ca\.crt' >"$place/ca.crt"
    dsn=$(in_pod prod-0 pgctl dsn --for libpq --database shop --username shop --sslrootcert "$place/ca.crt" "$@")
    service=${dsn#*@} && echo "$dsn&password=for-trials&hostaddr=$(address "${service%%.*}")"
}
client() { node beside psql -XAtw "$1" -c "$2"; } # DSN STATEMENT

write() {
    dsn=$(application_dsn)
    scripts/hosts/kubernetes-node.sh beside "$PGCTL_VENV/bin/python" -m tests.writing "$dsn" "INSERT INTO written VALUES (%s)" \
        >>"$place/written" 2>>"$place/errors" &
    writer=$!
    writes_continue
}
stop_writing() { kill "$writer" && writer=; }
_wrote_more() { [ "$(wc -l <"$place/written")" -gt "$1" ] || { tail -n 3 "$place/errors" && false; }; }
writes_continue() { await _wrote_more $(($(wc -l <"$place/written") + 10)); }

all_there() {
    cut -d ' ' -f 1 "$place/written" | sort >"$place/acknowledged"
    sql "$(primary)" "SELECT n FROM written" >"$place/there"
    is "the number of lost rows" "$(sort "$place/there" | comm -13 - "$place/acknowledged" | wc -l)" 0
}

# trial TITLE COMMAND...: runs it with $pod as the primary, and waits for a healthy cluster of $pods.
trial() {
    title=$1 pod=$(primary) first=$(wc -l <"$place/written") && shift
    "$@"
    healthy "${pods:-3}"
    writes_continue
    all_there
    gaps=$(tail -n "+$first" "$place/written" | awk 'NR > 1 && $2 - last > 0.5 { printf " %.1f", $2 - last } { last = $2 }')
    say "$title: no row lost; gaps over 0.5 s:${gaps:- none} (load $(cut -d ' ' -f 1 /proc/loadavg))"
}
