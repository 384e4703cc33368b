#!/bin/sh
# source.sh DIRECTORY: copies what a build needs into DIRECTORY, and writes the version of version.sh into the copy.
set -eu
cd "$(dirname "$0")/.."

version=$(scripts/version.sh)
mkdir -p "$1"
tar --exclude=__pycache__ -cf - pgctl completion docs monitoring systemd setup.cfg pyproject.toml LICENSE README.md |
    tar -xf - --no-same-owner -C "$1"
sed -i "s/^__version__ = .*/__version__ = \"$version\"/" "$1/pgctl/__init__.py"
