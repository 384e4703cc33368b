#!/bin/sh
# site.sh: builds docs/ into build/site, with MkDocs in a virtual environment of its own. A broken link is an error.
set -eu
cd "$(dirname "$0")/../.."

venv=build/site-venv
if [ ! -e $venv/complete ]; then
    "${PYTHON:-python3}" -m venv --clear $venv
    $venv/bin/pip -qq --disable-pip-version-check install 'mkdocs>=1.6,<2' 'mkdocs-material>=9.5,<10'
    touch $venv/complete
fi
NO_MKDOCS_2_WARNING=1 $venv/bin/mkdocs build
echo "To read it: python3 -m http.server --bind 127.0.0.1 --directory build/site"
