#!/bin/sh
# drivers.sh [all]: installs the drivers and frameworks that tests/drivers uses, and prints their directory in the cache.
#
# Those of Python come from PyPI, in a virtual environment of their own, and PHP's from Debian. "all" adds Rails, pgJDBC,
# node-postgres and pgx, which only the release check tries.
set -eu
umask 022
cd "$(dirname "$0")/../.."
. scripts/lib.sh

place=$(cache_directory)/drivers
mkdir -p "$place"
if [ ! -e "$place/python/installed" ]; then
    found=$(scripts/develop/env.sh) && eval "$found"
    say "installing the drivers of Python in $place"
    "$(interpreter "$PGCTL_VENV/bin/python")" -m venv --clear "$place/python"
    "$place/python/bin/pip" install -qq --disable-pip-version-check 'psycopg[binary]' psycopg2-binary asyncpg django sqlalchemy >&2 ||
        fail "the drivers of Python could not be installed" "pip's reason stands above; PyPI must be in reach."
    : >"$place/python/installed"
fi
php -m 2>/dev/null | grep -qx pdo_pgsql || install_packages php-cli php-pgsql

if [ "${1:-}" = all ]; then
    ruby -e 'require "active_record"; require "pg"' 2>/dev/null || install_packages ruby-activerecord ruby-pg
    command -v node >/dev/null || install_packages nodejs
    command -v javac >/dev/null || install_packages default-jdk-headless
    # Unpacked, for the packages would replace a Node.js that is not Debian's.
    if [ ! -e "$place/debian/installed" ]; then
        rm -rf "$place/debian" && mkdir "$place/debian"
        (cd "$place/debian" && apt-get -qq -o APT::Sandbox::User="$(id -un)" download libpostgresql-jdbc-java node-pg node-split2 node-xtend) >&2
        for each in "$place"/debian/*.deb; do dpkg -x "$each" "$place/debian"; done
        : >"$place/debian/installed"
    fi
    # Only Debian's unstable has pgx 5. Its Go is unpacked too, and needs no library.
    if [ ! -e "$place/go/installed" ]; then
        rm -rf "$place/go" && mkdir "$place/go"
        of_sid() { apt_of sid "$place/go/apt" "$@"; }
        of_sid apt-get -qq update >&2
        go=$(of_sid apt-cache depends golang-go | sed -n 's/.*Depends: \(golang-[0-9.]*\)-go$/\1/p')
        libraries=$(printf 'golang-%s-dev ' github-jackc-pgx-v5 github-jackc-pgpassfile github-jackc-pgservicefile golang-x-text)
        (cd "$place/go" && of_sid apt-get -qq download "$go-go" "$go-src" $libraries) >&2
        for each in "$place"/go/*.deb; do dpkg -x "$each" "$place/go"; done
        : >"$place/go/installed"
    fi
    go=$(echo "$place"/go/usr/lib/go-*)
    GOROOT=$go GOPATH=$place/go/usr/share/gocode GOCACHE=$place/go/cache GO111MODULE=off CGO_ENABLED=0 \
        "$go/bin/go" build -o "$place/go/client" tests/drivers/client.go
fi
echo "$place"
