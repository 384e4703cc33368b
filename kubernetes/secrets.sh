#!/bin/sh
# secrets.sh [NAMESPACE]: creates those Secrets of cluster.yaml that do not exist yet. Needs kubectl and openssl.
#
#   prod       random passwords for the superuser, for replication, and for the REST API
#   prod-tls   a certificate for the members, valid for ten years, and its CA. The CA's key is not kept
set -eu
scope=prod
namespace=${1:-$(kubectl config view --minify -o 'jsonpath={..namespace}')}
namespace=${namespace:-default}
k() { kubectl --namespace "$namespace" "$@"; }
found=$(k get secret $scope $scope-tls --ignore-not-found -o name)
missing() { ! echo "$found" | grep -qx "secret/$1"; }

files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

if missing $scope; then
    for role in superuser replication restapi; do echo "$role=$(openssl rand -hex 24)"; done >"$files/passwords"
    k create secret generic $scope --from-env-file "$files/passwords"
fi

certify() { # NAME SUBJECT OPTION...
    name=$1 subject=$2 && shift 2
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj "/CN=$subject" \
        -keyout "$files/$name.key" -out "$files/$name.crt" "$@" 2>"$files/said" || { cat "$files/said" >&2 && exit 1; }
}

if missing $scope-tls; then
    names=DNS:localhost
    for service in $scope $scope-replica; do
        names=$names,DNS:$service,DNS:$service.$namespace,DNS:$service.$namespace.svc,DNS:$service.$namespace.svc.cluster.local
    done
    certify ca "$scope CA" -addext keyUsage=critical,keyCertSign
    certify tls $scope -CA "$files/ca.crt" -CAkey "$files/ca.key" -addext basicConstraints=CA:FALSE \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=$names"
    k create secret generic $scope-tls --type kubernetes.io/tls \
        --from-file "$files/ca.crt" --from-file "$files/tls.crt" --from-file "$files/tls.key"
fi
