#!/bin/sh
# archive.sh: makes what apt finds on the hosts of the rehearsal, which reach no real archive. Once; prints the directory.
#
#   production   what a host of their Debian (SUITE) installs for production
#   laptop       pipx
#   minor        the latest minor version of its PostgreSQL; if they have that, a rebuild of it
#   major        stand-ins for apt.postgresql.org: PostgreSQL of conda-forge, and a later Debian's pgBackRest, which knows it
set -eu
umask 022
cd "$(dirname "$0")/../.."
. scripts/lib.sh

suite=${SUITE:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
base=${STATE:-$(cache_directory)}/hosts-$suite
archive=$base/archive
exec 9>"$archive.lock" && flock 9
[ ! -e "$archive/laptop/Packages" ] || exec echo "$archive"
command -v dpkg-scanpackages >/dev/null || install_packages dpkg-dev
say "fetching packages into $archive"
root=$archive/root apt=$archive/apt major=$(ls "$base/root/usr/lib/postgresql") uri=$(debian_archive)

download() { # DIRECTORY WORD...: all that apt would install
    into=$1 && shift
    mkdir -p "$into/partial"
    apt-get -qq -y --download-only --no-install-recommends -o APT::Sandbox::User=root -o Dir::Cache::archives="$into" \
        -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o Dir::State::status="$apt/status" -o Dir::State::Lists="$apt/lists" \
        -o Dir::Etc::SourceList="$apt/sources.list" -o Dir::Etc::SourceParts=/nonexistent -o Acquire::Languages=none "$@" >&2
}

sources() { # STATUS "URI SUITE"...: for a system with that status of dpkg
    cat "$1" >"$apt/status" && shift
    printf 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] %s main\n' "$@" >"$apt/sources.list"
    download "$apt" update
}

pack() { # PART: the files in $root become a package
    dpkg-deb -Znone --build "$root" "$archive/$1" >/dev/null
    rm -r "$root"
}

stand_in() { # NAME VERSION
    mkdir "$root/DEBIAN"
    printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: nobody\nDescription: a stand-in\n' "$1" "$2" >"$root/DEBIAN/control"
    pack major
}

rebuilt_postgresql() {
    download "$apt" install --reinstall "postgresql-$major"
    dpkg-deb -R "$apt/postgresql-${major}"_*.deb "$root"
    sed -i '/^Version:/s/$/+b9/' "$root/DEBIAN/control"
    pack minor
}

later_postgresql() { # MAJOR. Its binaries know the path at which they were installed.
    prefix=$(conda_environment "postgresql/$1" "postgresql=$1")
    mkdir -p "$root${prefix%/*}" "$root/usr/lib/postgresql"
    cp -a "$prefix" "$root$prefix"
    ln -s "$prefix" "$root/usr/lib/postgresql"
    stand_in "postgresql-$1" "$("$prefix/bin/initdb" --version | sed 's/.* //')"
}

later_pgbackrest() { # SUITE. With the libraries of that release.
    other=$apt/$1 && mkdir -p "$root/opt/pgbackrest" "$root/usr/bin"
    sources /dev/null "$uri $1"
    download "$other" install pgbackrest
    for each in "$other"/lib*.deb "$other"/zlib*.deb "$other"/pgbackrest_*.deb; do
        case $each in */libperl*) ;; *) dpkg -x "$each" "$root/opt/pgbackrest" ;; esac
    done
    loader=$(cd "$root" && echo opt/pgbackrest/usr/lib/*/ld-linux*)
    printf '#!/bin/sh\nexec /%s --library-path /%s --argv0 "$0" /opt/pgbackrest/usr/bin/pgbackrest "$@"\n' \
        "$loader" "${loader%/*}" >"$root/usr/bin/pgbackrest"
    chmod 755 "$root/usr/bin/pgbackrest"
    stand_in pgbackrest "$(dpkg-deb -f "$other"/pgbackrest_*.deb Version)"
}

sources_of_hosts() {
    mkdir -p "$apt/lists/partial"
    sources "$base/root/var/lib/dpkg/status" "$uri $suite" "${uri%/}-security $suite-security"
}

for_members() {
    rm -rf "$archive" && mkdir -p "$archive/major"
    sources_of_hosts
    download "$archive/production" install pgbackrest haproxy pgbouncer keepalived sudo
    download "$archive/minor" install "postgresql-$major" "postgresql-client-$major" libpq5
    ls "$archive/minor/postgresql-$major"_* >/dev/null 2>&1 || rebuilt_postgresql
    if [ "$major" -lt 17 ]; then
        later_postgresql 17
        later_pgbackrest trixie
    else
        later_postgresql 18
        later_pgbackrest sid
    fi
    rm -r "$apt"
    for each in production minor major; do (cd "$archive/$each" && dpkg-scanpackages . >Packages 2>/dev/null); done
    touch "$archive/complete"
}

[ -e "$archive/complete" ] || for_members
sources_of_hosts
download "$archive/laptop" install pipx
rm -r "$apt"
(cd "$archive/laptop" && dpkg-scanpackages . >Packages.new 2>/dev/null && mv Packages.new Packages)
echo "$archive"
