#!/bin/sh
# hosts-test.sh [PACKAGE.deb] [PART...]: tries PACKAGE, or this tree's, on three bare Debians. Needs root; see hosts.sh, also for SUITE.
#
# A part is a file of scripts/hosts-test, without .sh; by default all run. Each gets new hosts, and the functions of lib.sh there.
# It runs over IPv4 and then over IPv6, or as IP=4 or IP=6 says. KEEP=1 leaves the hosts of a failed part running.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

package=
case ${1:-} in *.deb) package=$1 && shift ;; esac
all=$(find scripts/hosts-test -name '*.sh' ! -name lib.sh -exec basename {} .sh \; | sort | xargs)
for part; do
    case " $all " in *" $part "*) ;; *) fail "there is no part \"$part\"" "The parts are: $all." ;; esac
done
package=${package:-$(scripts/hosts-deb.sh)}
for part in ${*:-$all}; do
    for ip in ${IP:-4 6}; do
        say "hosts-test: $part, over IPv$ip"
        package=$package ip=$ip sh -euc '. scripts/lib.sh; . scripts/hosts-test/lib.sh; . "$1"' sh "scripts/hosts-test/$part.sh" ||
            fail "the part $part failed over IPv$ip" "To run it alone, and keep its hosts: IP=$ip KEEP=1 $0 $package $part"
    done
done
say "all of this works"
