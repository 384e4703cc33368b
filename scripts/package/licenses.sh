#!/bin/sh
# licenses.sh SITE_PACKAGES DIRECTORY: collects the licence of all that the package bundles. Fails for what has none.
#
# scripts/package/licenses has those that the wheels leave out, as Debian's packages of the same libraries state them.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

site=$1 out=$2
mkdir -p "$out"
cp scripts/package/licenses/* /usr/share/common-licenses/LGPL-2.1 /usr/share/common-licenses/LGPL-3 /usr/share/common-licenses/GPL-3 "$out"
{ echo "OpenSSL: Copyright The OpenSSL Project Authors" && cat /usr/share/common-licenses/Apache-2.0; } >"$out/openssl"
for wheel in "$site"/*.dist-info; do
    name=${wheel##*/} && name=${name%%-*}
    find "$wheel" -type f \( -path '*/licenses/*' -o -name 'LICENSE*' \) | sort | xargs -r cat >>"$out/$name"
    [ -s "$out/$name" ] || fail "the wheel of $name has no licence" "Add it as scripts/package/licenses/$name."
done
for library in "$site"/*.libs/*; do
    name=${library##*/} && name=${name%%-*}
    case $name in
    libssl | libcrypto) name=openssl ;;
    libgssapi_krb5 | libk5crypto | libkrb5support) name=libkrb5 ;;
    liblber) name=libldap ;;
    libpcre2) name=libpcre ;;
    esac
    [ -s "$out/$name" ] || fail "there is no licence for ${library##*/}" "Add it as scripts/package/licenses/$name."
done
