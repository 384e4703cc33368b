# Sourced by the other scripts, from the top of the checkout: what they share.
# POSIX sh, and nothing that a fresh Debian has not.

say() { printf '%s\n' "$*" >&2; }

# fail MESSAGE HINT: what happened, in lower case; then what to do, in whole sentences.
fail() {
    printf 'error: %s\nHINT: %s\n' "$1" "$2" >&2
    exit 1
}

# PostgreSQL refuses to run as root, so root works through somebody else; everybody else works as themselves.
# Prints the user's name.
run_as() {
    if [ -n "${PGCTL_RUN_AS:-}" ]; then
        id -u "$PGCTL_RUN_AS" >/dev/null 2>&1 ||
            fail "there is no user \"$PGCTL_RUN_AS\"" "PGCTL_RUN_AS names the user to run PostgreSQL as."
        echo "$PGCTL_RUN_AS"
    elif [ "$(id -u)" != 0 ]; then
        id -un
    elif id -u postgres >/dev/null 2>&1; then
        echo postgres
    else
        echo nobody
    fi
}

# switch_to USER: the words to put before a command that shall run as USER; none when that is who we are.
# setpriv replaces itself by the command, so signals reach the command and nothing stays in between.
switch_to() {
    [ "$1" != "$(id -un)" ] || return 0
    command -v setpriv >/dev/null || fail "there is no setpriv to become \"$1\" with" "It is part of util-linux."
    echo "setpriv --reuid=$(id -u "$1") --regid=$(id -g "$1") --init-groups --"
}

# interpreter PROGRAM: the Python that it starts, for a version manager puts a script first in PATH. Of a virtual environment
# the one that made it: an active one is often ours, and would be removed from under itself to be made again. By one name,
# whichever way it was found.
interpreter() {
    "$1" -c 'import os, sys; print(os.path.realpath(getattr(sys, "_base_executable", "") or sys.executable))' 2>/dev/null
}

fingerprint() { find "$@" -type f ! -name '*.pyc' -exec cksum {} + | LC_ALL=C sort | cksum | tr ' ' -; }

home_of() { getent passwd "$1" | cut -d: -f6; }

# _same A B: whether both files hold the same; one that is not there is empty.
_same() { [ "$(cat "$1" 2>/dev/null)" = "$(cat "$2" 2>/dev/null)" ]; }

# carry_over COPY ORIGINAL LAST: does to a file what was done to its copy, which may have been changed, made or removed since
# both were as LAST, unless somebody else has changed the original meanwhile. LAST is then as the copy.
carry_over() {
    ! _same "$1" "$3" || return 0
    if _same "$2" "$3"; then
        if [ -e "$1" ]; then
            mkdir -p "$(dirname "$2")"
            (umask 077 && cat "$1" >"$2.new" && mv "$2.new" "$2")
        else
            rm -f "$2"
        fi
    fi
    cat "$1" >"$3" 2>/dev/null || : >"$3"
}

# install_packages NAME...: by apt, when this machine has it and we may; otherwise says what to type.
install_packages() {
    command -v apt-get >/dev/null ||
        fail "$* is missing, and this machine has no apt-get" "Install it with this machine's package manager, then try again."
    if [ "$(id -u)" = 0 ]; then
        as_root=
    elif command -v sudo >/dev/null && sudo -n true 2>/dev/null; then
        as_root=sudo
    else
        fail "$* is missing, and installing it needs root" "Run: sudo apt-get update && sudo apt-get install -y $*"
    fi
    say "installing $*"
    _hold_back_the_cluster
    _apt_get install "$@" 2>/dev/null || {
        # Old package lists, or an installation that was interrupted: fix both, then it is a real failure.
        $as_root env DEBIAN_FRONTEND=noninteractive dpkg --configure -a >/dev/null 2>&1 || true
        _apt_get update || true
        _apt_get install "$@" ||
            fail "apt-get could not install $*" "Its reason stands above. Install it by hand, then try again."
    }
    $as_root rm -f "$_no_cluster"
}

# Of what apt says, the end, and only when it fails.
_apt_get() {
    output=$($as_root env DEBIAN_FRONTEND=noninteractive apt-get -y -q --no-install-recommends -o DPkg::Lock::Timeout=300 "$@" </dev/null 2>&1) || {
        status=$?
        printf '%s\n' "$output" | tail -n 15 >&2
        return $status
    }
}

# The first archive of Debian itself in either format of sources; not the one of security updates.
debian_archive() {
    cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources 2>/dev/null |
        sed -n -e 's/^URIs:[[:space:]]*\([^[:space:]]*\).*/\1/p' \
            -e 's/^deb[[:space:]]\{1,\}\(\[[^]]*\][[:space:]]*\)\{0,1\}\([^[:space:]]*\).*/\2/p' |
        grep -E '/debian/?$' | head -n 1
}

package_targets() { awk '/^[a-z]/ { print $1 "-amd64", $1 "-arm64" }' scripts/package/systems.txt | xargs; }

debian_suite() { # NUMBER
    case $1 in
    12) echo bookworm ;;
    13) echo trixie ;;
    *) fail "the name of Debian $1 is not known" "Add it to debian_suite in scripts/lib.sh." ;;
    esac
}

# apt_of SUITE STATE PROGRAM WORD...: apt-get or apt-cache as on a bare Debian of that release; `apt-get update` comes first. Its
# lists are in the directory STATE, so the system's are not touched. The archive and its keys are the system's.
# With APT_TYPE=deb-src it reads the source packages.
apt_of() (
    suite=$1 state=$2 program=$3 keys=/usr/share/keyrings/debian-archive-keyring.gpg uri=$(debian_archive)
    shift 3
    [ -r "$keys" ] || fail "there are no keys of Debian's archive in $keys" "On Debian: apt-get install debian-archive-keyring."
    [ -n "$uri" ] || fail "no source of apt names an archive of Debian" "Add one, or bring the program in another way."
    mkdir -p "$state/lists/partial" "$state/cache/archives/partial"
    [ -e "$state/status" ] || : >"$state/status"
    [ "$suite" != experimental ] || suite="sid experimental" # it holds only what differs
    for each in $suite; do echo "${APT_TYPE:-deb} [signed-by=$keys] $uri $each main"; done >"$state/sources.list.new"
    _same "$state/sources.list.new" "$state/sources.list" || mv "$state/sources.list.new" "$state/sources.list"
    "$program" -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=/nonexistent -o Dir::State::Lists="$state/lists" \
        -o Dir::State::status="$state/status" -o Dir::Cache="$state/cache" -o Dir::Cache::pkgcache=pkgcache.bin \
        -o APT::Default-Release="${suite##* }" -o APT::Sandbox::User="$(id -un)" -o Acquire::Languages=none -o Acquire::Retries=3 "$@" </dev/null
)

# make_debian SUITE DIRECTORY PACKAGES: makes a minimal Debian in DIRECTORY/root, once. PACKAGES are separated by commas.
make_debian() (
    mkdir -p "${2%/*}" && exec 9>"$2.lock" && flock 9 # another run may need it at the same time
    [ ! -e "$2/complete" ] || return 0
    command -v debootstrap >/dev/null || install_packages debootstrap
    say "making a Debian $1 in $2, some minutes"
    rm -rf "$2"
    mkdir -p "$2"
    unshare --mount --propagation private debootstrap --variant=minbase --include="$3" "$1" "$2/root" >"$2/log" 2>&1 ||
        fail "debootstrap failed" "Its reason stands at the end of $2/log."
    touch "$2/complete"
)

# in_copy_of ROOT PLACE COMMAND...: runs a command as root in a copy of that Debian, with this machine's network and certificates.
# PLACE/over has the files that differ, before and afterwards. No process outlives the command.
in_copy_of() {
    mkdir -p "$2/over/etc" "$2/work" "$2/root"
    cp /etc/hosts /etc/resolv.conf "$2/over/etc"
    cp "${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}" "$2/over/trusted.crt"
    unshare --mount --ipc --pid --fork --kill-child sh -euc '
        mount -t overlay -o "lowerdir=$1,upperdir=$2/over,workdir=$2/work" overlay "$2/root"
        cd "$2/root"
        shift 2
        mount -t proc proc proc
        mount -t sysfs -o ro sysfs sys
        mount --rbind /dev dev
        mount -t tmpfs -o mode=1777 tmpfs dev/shm
        chroot . env -i HOME=/root PATH=/usr/sbin:/usr/bin PIP_CERT=/trusted.crt "$@"
        exit # so that this shell stays, and collects orphans' sh "$@"
}

# Debian's PostgreSQL makes a cluster and starts it on port 5432; it is not needed here. The file is read when a
# server is installed, and is gone again afterwards. (Releases too old to read it make their cluster; it is in no one's way.)
_no_cluster=/etc/postgresql-common/createcluster.d/pgctl.conf
_hold_back_the_cluster() {
    $as_root mkdir -p "${_no_cluster%/*}"
    echo 'create_main_cluster = false' | $as_root tee "$_no_cluster" >/dev/null
}

# Where distributions keep the server's programs; PATH first, for those who built their own, and before it the tests'.
has_postgresql() { [ -n "$(postgresql_directory)" ]; }

postgresql_directory() {
    for directory in "${PGCTL_PG_BINDIR:-}" $(printf '%s' "$PATH" | tr ':' ' ') /usr/lib/postgresql/*/bin /usr/pgsql-*/bin; do
        if [ -x "$directory/initdb" ] && "$directory/initdb" --version >/dev/null 2>&1; then echo "$directory"; break; fi
    done
}

need_postgresql() { has_postgresql || install_packages postgresql; }

need_etcd() { command -v etcd >/dev/null || install_packages etcd-server; }

# Where programs are kept that no package manager installed: outside the checkout, so that they outlive it, and, for root,
# where the user that the tests run as can read them. A relative XDG_CACHE_HOME is none, by the specification.
cache_directory() {
    if [ "$(id -u)" = 0 ]; then echo /var/cache/pgctl; return 0; fi
    case ${XDG_CACHE_HOME:-} in
    /*) echo "$XDG_CACHE_HOME/pgctl" ;;
    *) echo "${HOME:?}/.cache/pgctl" ;;
    esac
}

# conda_environment NAME SPEC...: installs packages of conda-forge as NAME in the cache, once, and prints that directory.
conda_environment() (
    prefix=$(cache_directory)/$1
    shift
    if [ ! -e "$prefix/installed" ]; then
        command -v micromamba >/dev/null ||
            fail "$* comes from conda-forge, and there is no micromamba" "Put micromamba into PATH, then try again."
        say "installing $* from conda-forge"
        umask 022
        rm -rf "$prefix"
        # Copies, for the packages' files may be group-writable, and an agent runs no such binaries.
        micromamba create -q -y --always-copy --override-channels -c conda-forge -p "$prefix" "$@" </dev/null >&2 ||
            fail "micromamba could not install $*" "Its reason stands above."
        chmod -R go-w "$prefix"
        : >"$prefix/installed"
    fi
    echo "$prefix"
)

# Where the tests find major versions side by side, as MAJOR/bin: an agent looks for a later one beside its own.
postgresql_versions() { echo "$(cache_directory)/postgresql"; }

# A later major version, to upgrade to and for what older ones lack. Prints the directory of its binaries.
need_later_postgresql() (
    own=$(dirname "$(realpath "$(postgresql_directory)/initdb")")
    major=$("$own/initdb" --version | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
    later=$((major < 17 ? 17 : 18))
    [ "$major" -lt "$later" ] || exit
    prefix=$(conda_environment "postgresql/$later" "postgresql=$later") || exit
    if [ "$(realpath "$(postgresql_versions)/$major")" != "${own%/*}" ]; then ln -sfnT "${own%/*}" "$(postgresql_versions)/$major"; fi
    echo "$prefix/bin"
)

# Prints the directory of PostgreSQL's regression tests, from the source of Debian 12's package. Their database gets upgraded.
need_regression_tests() (
    umask 022
    kept=$(cache_directory)/regress
    if [ ! -d "$kept" ]; then
        command -v bzip2 >/dev/null || install_packages bzip2
        work=$(mktemp -d "$kept.XXXXXX") && cd "$work" || exit
        trap 'rm -rf "$work"' EXIT
        apt() { APT_TYPE=deb-src apt_of bookworm "$work/apt" apt-get -qq -o APT::Default-Release= "$@" >&2; }
        apt update && apt source --download-only postgresql-15 || exit
        tar -xf ./*.orig.tar.bz2 --no-same-owner --no-same-permissions --strip-components=3 --wildcards '*/src/test/regress' || exit
        mv regress "$kept" || exit
    fi
    echo "$kept"
)

need_consul() { command -v consul >/dev/null || scripts/develop/unpack.sh bullseye consul usr/bin/consul >/dev/null; }

# A newer one beside it, for the tests of the stores: the oldest and the newest that can be had.
need_newer_etcd() { PATH=$PATH:$(cache_directory) command -v etcd-3.5 || scripts/develop/unpack.sh trixie etcd-server usr/bin/etcd etcd-3.5; }

# For the tests of alerts and dashboard. Not installed, but unpacked: the package starts a server.
need_prometheus() {
    for program in promtool prometheus; do
        command -v $program || scripts/develop/unpack.sh bookworm prometheus usr/bin/$program || return
    done
}

# For the tests of the agent's page: 290 MB, without a window system.
browser() { command -v chromium-headless-shell || command -v chromium || command -v google-chrome; }

need_browser() { browser || install_packages chromium-headless-shell; }

# Debian's package: jars, a Java to run them, and the place for a log that the jar's manifest leaves out. Starts nothing.
has_zookeeper() { command -v java >/dev/null && [ -e /usr/share/java/zookeeper.jar ]; }

# Both packages start their service where there is systemd: HAProxy without a port, PgBouncer on the loopback.
need_balancers() { PATH=$PATH:/usr/sbin; { command -v haproxy && command -v pgbouncer; } >/dev/null || install_packages haproxy pgbouncer; }

# What people restore from. Neither package starts a server.
need_backups() {
    { command -v pgbackrest && command -v barman; } >/dev/null || install_packages pgbackrest barman
    need_pg_cron || say "going on without pg_cron"
}
# Beside the installed one, for pgBackRest changes what it accepts.
need_newest_pgbackrest() (
    bin=$(scripts/program.sh pgbackrest newest) || exit
    ln -sfn "$bin/pgbackrest" "$(cache_directory)/pgbackrest-newest"
)
# The newest PostgreSQL that pgctl supports, for what only that one has. Prints the directory of its binaries.
# It may be a beta, so it is not put beside the others, where the tests would upgrade to it.
need_newest_postgresql() (
    bin=$(scripts/program.sh postgresql 19) || exit
    ln -sfn "$bin" "$(postgresql_versions)-newest" && echo "$bin"
)
# A scheduler, for the test that a copy runs no job.
need_pg_cron() (
    bin=$(dirname "$(realpath "$(postgresql_directory)/initdb")")
    major=$("$bin/initdb" --version | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
    [ -e "${bin%/*}/lib/pg_cron.so" ] || install_packages "postgresql-$major-cron"
)
# An S3 server for the tests of backups. Debian's rclone is too old to be one.
need_s3() (
    prefix=$(conda_environment s3 rclone) || exit
    ln -sfn "$prefix/bin/rclone" "$(cache_directory)/rclone"
)

# system_venv DIRECTORY: makes a new virtual environment with the system's Python, which every user can run.
system_venv() {
    /usr/bin/python3 -m venv --clear "$1" 2>/dev/null || { install_packages python3-venv && /usr/bin/python3 -m venv --clear "$1"; }
}

# An emulator of Google Cloud Storage, in a virtual environment of its own.
need_gcs() (
    prefix=$(cache_directory)/gcs
    umask 022
    if [ ! -x "$prefix/bin/gcp-storage-emulator" ]; then
        say "installing gcp-storage-emulator from PyPI"
        system_venv "$prefix" || exit
        "$prefix/bin/pip" install -q --disable-pip-version-check gcp-storage-emulator==2026.7.19 </dev/null >&2 || exit
    fi
    ln -sfn "$prefix/bin/gcp-storage-emulator" "$(cache_directory)/gcp-storage-emulator"
)
# The other kinds of repository, for the slow tests: Azurite, OpenSSH, and MinIO for a bucket that keeps versions.
# Debian's package of OpenSSH would start a server on port 22.
need_emulators() (
    cache=$(cache_directory)
    umask 022
    prefix=$(conda_environment emulators openssh minio-server) || exit
    ln -sfn "$prefix/bin/sshd" "$cache/sshd-for-tests"
    ln -sfn "$prefix/bin/minio" "$cache/minio"
    if [ ! -x "$cache/azurite/node_modules/.bin/azurite-blob" ]; then
        command -v npm >/dev/null || install_packages npm
        say "installing azurite from npm"
        npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$cache/azurite" azurite@3.35 </dev/null >&2 || exit
    fi
    ln -sfn "$cache/azurite/node_modules/.bin/azurite-blob" "$cache/azurite-blob"
)

# For the tests of a server whose messages are not in English.
need_german() {
    locale -a | grep -qx de_DE.utf8 && return
    [ -e /usr/share/i18n/locales/de_DE ] || install_packages locales
    localedef -i de_DE -f UTF-8 de_DE.UTF-8
}

need_zookeeper() { has_zookeeper || install_packages zookeeper; }
