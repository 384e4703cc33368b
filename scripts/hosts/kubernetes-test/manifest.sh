# What the manifests promise: defaults, access, a container's limits, advice, and scaling.
make_cluster
write

says "^synchronous_mode: true" in_pod prod-0 pgctl show-config
says "Read-only file system" in_pod prod-0 touch /var/lib/postgresql/file
in_pod prod-0 sh -c 'head -c 100M /dev/zero >/dev/shm/file && rm /dev/shm/file'

superuser="host=$(address prod) user=postgres password=$(secret prod superuser)"
says "pg_hba.conf rejects" client "$superuser sslmode=disable" "SELECT 1"
says "valid client certificate" client "$superuser sslmode=require" "SELECT 1"
says "no pg_hba.conf entry" client "host=$(address prod) user=shop password=for-trials sslmode=disable" "SELECT 1"

is "the dsn" "$(in_pod prod-0 pgctl dsn)" "host=prod.$namespace.svc port=5432"
is "a reader's recovery state" "$(client "$(application_dsn -r replica)" "SELECT pg_is_in_recovery()")" t
says "no errors" in_pod prod-0 pgctl doctor
says "Pods have no major upgrade" in_pod prod-0 pgctl upgrade --check --to 19

say "a standby's agent hangs"
pod=$(standby)
in_pod "$pod" sh -c 'read -r agent _ </proc/1/task/1/children; kill -STOP $agent'
await says "kubectl -n $namespace .* $pod" in_pod "$(primary)" pgctl status
if grep "systemctl\|journalctl" "$place/output"; then fail "a Pod got advice for hosts" "See above."; fi
# The liveness probe notices, but only the end of the grace period would end it.
in_pod "$pod" sh -c 'read -r agent _ </proc/1/task/1/children; kill -CONT $agent'
healthy

scale() { pods=$1 && k scale statefulset prod --replicas "$1" >/dev/null; }
[ "$(primary)" = prod-2 ] || in_pod prod-0 pgctl switchover --force --candidate prod-2 >/dev/null
healthy
trial "scaling down to two, which removes the primary" scale 2
no_slot_is_left() { is "the list of unused slots" "$(sql "$(primary)" "SELECT slot_name FROM pg_replication_slots WHERE NOT active")" ""; }
await eval '(no_slot_is_left)'
trial "scaling up again" scale 3
