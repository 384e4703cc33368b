#!/bin/sh
# dist.sh [TARGET...]: makes the packages, the wheel, the source archive and their SHA256SUMS in dist/VERSION. Prints that path.
# By default it makes the packages for all targets of build-packages.sh.
set -eu
umask 022
cd "$(dirname "$0")/../.."
. scripts/lib.sh

place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
scripts/package/build-packages.sh "$place/out" ${*:-$(package_targets)} >/dev/null

say "making the wheel and the source archive"
out=dist/$(/usr/bin/python3 scripts/build_backend.py "$place/source")
/usr/bin/python3 -m venv "$place/tools"
"$place/tools/bin/pip" -qq --disable-pip-version-check install --upgrade 'setuptools>=70.1' >&2
(cd "$place/source" && "$place/tools/bin/python" -c 'from setuptools import build_meta as b
b.build_sdist("../out"); b.build_wheel("../out")') >"$place/log" 2>&1 || fail "the build failed" "$(tail -n 5 "$place/log")"
(cd "$place/out" && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)
rm -rf "$out"
mkdir -p dist
mv "$place/out" "$out"
echo "$out"
