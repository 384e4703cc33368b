#!/bin/sh
# deb.sh: makes the packages for this machine's release of Debian or Ubuntu in dist, and prints the path of pgctl's.
# hosts-deb.sh calls this script of any commit.
cd "$(dirname "$0")/.." && exec scripts/package/build-packages.sh dist
