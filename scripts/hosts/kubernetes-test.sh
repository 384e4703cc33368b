#!/bin/sh
# kubernetes-test.sh [PART...]: tries kubernetes/ with real Pods, on the node of kubernetes-node.sh. Needs root.
#
# A part is a file of scripts/hosts/kubernetes-test, without .sh; by default all run. Each gets a namespace that enforces the Pod
# Security Standard "restricted", and the functions of lib.sh there. A client writes through the Service meanwhile: a trial
# prints its longest gap between commits, and fails on a lost row. MODE=leases or MODE=endpoints replaces configmaps.yaml.
# KEEP=1 uses a node that runs already, with the image that it has, and leaves the node and a failed part's Pods.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

all=$(find scripts/hosts/kubernetes-test -name '*.sh' ! -name lib.sh -exec basename {} .sh \; | sort | xargs)
for part; do
    case " $all " in *" $part "*) ;; *) fail "there is no part \"$part\"" "The parts are: $all." ;; esac
done
if [ -z "${KEEP:-}" ] || ! scripts/hosts/kubernetes-node.sh kubectl get nodes >/dev/null 2>&1; then
    scripts/hosts/kubernetes-node.sh build -q -f kubernetes/Dockerfile -t pgctl . >/dev/null
    scripts/hosts/kubernetes-node.sh start
    [ -n "${KEEP:-}" ] || trap 'scripts/hosts/kubernetes-node.sh stop' EXIT
    trap 'exit 130' INT TERM
    scripts/hosts/kubernetes-node.sh load pgctl >/dev/null
fi
for part in ${*:-$all}; do
    say "kubernetes-test: $part"
    part=$part sh -euc '. scripts/lib.sh; . scripts/hosts/kubernetes-test/lib.sh; . "scripts/hosts/kubernetes-test/$part.sh"' ||
        fail "the part $part failed" "To run it alone, and keep its Pods: KEEP=1 $0 $part"
done
say "all of this works"
