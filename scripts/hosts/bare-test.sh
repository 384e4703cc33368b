#!/bin/sh
# bare-test.sh [USER...]: types README's `make test` and `make demo` on a Debian that has only git, make, Python and sudo, and
# systemd's programs. Each USER gets a new copy of it: by default root, and then an ordinary user who may use sudo.
#
# Needs root. SUITE=trixie takes another Debian than this machine's. It is made once, and kept in the cache. The copies use this
# machine's network and certificates, because both commands install what they lack.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

[ "$(id -u)" = 0 ] || fail "only root can make a bare Debian" "Run it by sudo."
suite=${SUITE:-$(. /etc/os-release && echo "$VERSION_CODENAME")}
base=$(cache_directory)/bare-$suite
make_debian "$suite" "$base" git,make,python3,sudo,systemd,ca-certificates

place=$(mktemp -d /var/tmp/pgctl-bare-XXXXXX)
trap 'rm -rf "$place"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

cat >"$place/typed" <<'END'
cd /source
time make test
make demo DETACH=1
trap 'make demo-stop' EXIT
PATH=$PWD/.venv/bin:$PATH
with_role() { pgctl list -f tsv | awk -F '\t' -v role="$1" '$4 == role { print $2; exit }'; }
pgctl list
candidate=$(with_role Replica)
pgctl switchover --candidate "${candidate:?}" --force
[ "$(with_role Leader)" = "$candidate" ]
pgctl history | grep "$candidate"
pgctl edit-config --force -p shared_buffers=24MB
pgctl restart --pending --force
for member in $(pgctl list -f tsv | tail -n +2 | cut -f 2); do pgctl query -m "$member" -c 'SHOW shared_buffers' | grep 24MB; done
END

[ $# -gt 0 ] || set -- root stranger
for user; do
    say "bare-test: as $user on $suite"
    copy=$place/of-$user
    mkdir -p "$copy/over/source"
    git ls-files -z --cached --others --exclude-standard | xargs -0 cp -P --parents -t "$copy/over/source"
    cp "$place/typed" "$copy/over"
    in_copy_of "$base/root" "$copy" sh -euc '
        if [ "$1" != root ]; then
            useradd -m "$1"
            echo "$1 ALL=NOPASSWD: ALL" >/etc/sudoers.d/tests
            chown -R "$1" /source
        fi
        su --login --whitelist-environment=PIP_CERT --command "bash -eux /typed" "$1"' sh "$user" ||
        fail "README's commands failed as $user on $suite" "Their output stands above."
    rm -rf "$copy"
done
