#!/bin/sh
# kube-apiserver.sh [--at-hand]: prints the path of a kube-apiserver to test with; installs one where there is none.
#
# Looks at PGCTL_KUBE_APISERVER, in the cache directory and in PATH. With --at-hand that is all. Otherwise it installs
# conda-forge's kubernetes-server into the cache directory, for no Debian release has a current one.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

version=1.34 # tests/contract/services_kubernetes.py looks for this one
program=$(cache_directory)/kube-apiserver-$version

for found in "${PGCTL_KUBE_APISERVER:-}" "$program" "$(command -v kube-apiserver || true)"; do
    if [ -x "$found" ]; then echo "$found"; exit 0; fi
done
[ "${1:-}" != --at-hand ] || exit 1

command -v micromamba >/dev/null || fail "kube-apiserver is missing, and there is no micromamba to install it with" \
    "Put micromamba into PATH and try again, or name a kube-apiserver of your own in PGCTL_KUBE_APISERVER."
prefix=$(conda_environment "kubernetes-$version" "kubernetes-server=$version")
ln -sfn "$prefix/bin/kube-apiserver" "$program"
echo "$program"
