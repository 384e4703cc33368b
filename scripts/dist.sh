#!/bin/sh
# dist.sh: makes the wheel, the source archive, the Debian package and their SHA256SUMS in dist/VERSION. Prints that path.
set -eu
umask 022
cd "$(dirname "$0")/.."
. scripts/lib.sh

out=dist/$(scripts/version.sh)
package=$(scripts/deb.sh)
place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

say "making the wheel and the source archive"
scripts/source.sh "$place/source"
/usr/bin/python3 -m venv "$place/tools"
"$place/tools/bin/pip" -qq --disable-pip-version-check install --upgrade 'setuptools>=70.1' >&2
(cd "$place/source" && "$place/tools/bin/python" -c 'from setuptools import build_meta as b
b.build_sdist("../out"); b.build_wheel("../out")') >"$place/log" 2>&1 || fail "the build failed" "$(tail -n 5 "$place/log")"
cp "$package" "$place/out"
(cd "$place/out" && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)
rm -rf "$out"
mv "$place/out" "$out"
echo "$out"
