#!/bin/sh
# run.sh COMMAND...: runs COMMAND in the virtual environment, at the top of the checkout, where it may start PostgreSQL.
#
# For an ordinary user that is here. PostgreSQL refuses root, so for root it is a copy of the checkout that belongs to
# PGCTL_RUN_AS, under that user, with a home and a TMPDIR of its own; all of it is removed afterwards. So no test needs
# to know about users. COMMAND's exit code is ours.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

need_postgresql
found=$(scripts/develop/env.sh)
eval "$found"
export PGCTL_RUN_AS PATH="$PGCTL_VENV/bin:$PATH:/usr/sbin:$(cache_directory):$(cache_directory)/patroni/bin" PGCTL_PG_VERSIONS="$(postgresql_versions)"
switch=$(switch_to "$PGCTL_RUN_AS")
[ -n "$switch" ] || exec "$@"

place=$(mktemp -d /var/tmp/pgctl-run-XXXXXX)
small=
tidy() {
    [ -z "$small" ] || umount --lazy "$small"
    rm -rf "$place"
}
trap tidy EXIT
# The command hears the terminal's Ctrl-C itself; we wait for its end, and tidy up.
trap 'exit 130' INT
trap 'exit 143' TERM HUP
mkdir "$place/checkout" "$place/home" "$place/tmp" "$place/small"
# A disk that a test may fill. In a container that may not mount, that test is skipped.
if mount -t tmpfs -o "size=96m,uid=$(id -u "$PGCTL_RUN_AS")" tmpfs "$place/small" 2>/dev/null; then
    export PGCTL_SMALL_DISK="${small:=$place/small}"
fi
# The bytecode of pgctl is made here, where the next run finds it again. That of pytest would name the files of this checkout.
python -m compileall -qq pgctl || true
tar --exclude=./.git --exclude=./.venv --exclude=./build --exclude='*-pytest-*.pyc' --exclude='./.*_cache' --exclude=./.hypothesis \
    -cf - . | tar -xf - --no-same-owner -C "$place/checkout"
chown -R "$PGCTL_RUN_AS" "$place"
cd "$place/checkout"

# Servers that are killed leave shared memory behind, of which a machine has 4096 segments. In a namespace of its own it ends
# with the last process; in a container that may not make one, it stays.
apart() {
    if unshare --ipc --mount true 2>/dev/null; then
        unshare --ipc --mount sh -c 'mount -t tmpfs shm /dev/shm && exec "$@"' sh "$@"
    else
        "$@"
    fi
}
status=0
# Bytecode is kept, whatever the caller's habit: hundreds of agents and commands start from this copy.
apart $switch env HOME="$place/home" TMPDIR="$place/tmp" USER="$PGCTL_RUN_AS" LOGNAME="$PGCTL_RUN_AS" PYTHONDONTWRITEBYTECODE= \
    "$@" || status=$?
exit $status
