#!/bin/sh
# demo.sh [ARGUMENT...]: `pgctl demo ARGUMENT...`, with everything that it needs.
#
# For root it runs as PGCTL_RUN_AS, in that user's home; root's own `pgctl list` shall find the cluster all the same. So
# the demo is given a copy of root's ~/.config/pgctl/pgctl.yaml to write or remove (PGCTL_DEMO_CONFIG), as it does with the
# file of an ordinary user, and this script does the same to the original. A file that no demo wrote is not shown to it.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

need_postgresql
case " $* " in
*" etcd3 "* | *"=etcd3 "* | *" etcd "* | *"=etcd "*) need_etcd ;;
*" consul "* | *"=consul "*) need_consul ;;
esac
found=$(scripts/develop/env.sh)
eval "$found"
case " $* " in
*" stop "* | *" status "*) ;;
*) say "In another terminal, first: export PATH=$(pwd)/.venv/bin:\$PATH" ;;
esac
switch=$(switch_to "$PGCTL_RUN_AS")
[ -n "$switch" ] || exec env PATH="$PGCTL_VENV/bin:$PATH:$(cache_directory)" pgctl demo "$@"

original=${HOME:-$(home_of root)}/.config/pgctl/pgctl.yaml
place=$(mktemp -d /var/tmp/pgctl-demo-XXXXXX)
copy=$place/copy/pgctl.yaml
last=$place/last
mkdir "$place/copy"
if [ ! -e "$original" ]; then
    : >"$last"
elif [ "$(head -n 1 "$original")" = '# written by pgctl demo' ]; then
    cp "$original" "$last"
    cp "$original" "$copy"
else
    copy=
fi
chown -R "$PGCTL_RUN_AS" "$place/copy"
chmod 711 "$place"

publish() { [ -z "$copy" ] || carry_over "$copy" "$original" "$last"; }

# Beside the demo in the foreground, to its end.
follow() {
    trap '' INT HUP TERM
    while kill -0 "$1" 2>/dev/null; do
        publish
        sleep 0.5
    done
    publish
    rm -rf "$place"
}

# Replaces this shell, so that Ctrl-C and every other signal reach the demo itself.
demo() {
    cd /
    exec $switch env HOME="$(home_of "$PGCTL_RUN_AS")" USER="$PGCTL_RUN_AS" LOGNAME="$PGCTL_RUN_AS" \
        PGCTL_DEMO_CONFIG="$copy" PGCTL_DEMO_COMMAND="$OLDPWD/scripts/demo.sh" \
        PATH="$PGCTL_VENV/bin:$PATH:$(cache_directory)" pgctl demo "$@"
}

case " $* " in
*" --detach "* | *" stop "* | *" status "*)
    trap 'rm -rf "$place"' EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
    status=0
    (demo "$@") || status=$?
    publish
    exit $status
    ;;
*)
    follow $$ </dev/null &
    demo "$@"
    ;;
esac
