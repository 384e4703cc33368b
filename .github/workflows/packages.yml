# Builds all packages for a tag, and tries Ubuntu's on the runner itself. It publishes nothing: the files are the run's artifact.
name: Packages
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: diff <(echo "${GITHUB_REF_NAME#v}") <(python3 scripts/build_backend.py)
      - run: make dist && mv dist/* packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages
          if-no-files-found: error
  try:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - name: Install
        run: |
          sha256sum --check SHA256SUMS
          sudo apt-get update -q
          sudo apt-get install -y -q --install-recommends ./pgctl*~ubuntu24.04_"$(dpkg --print-architecture)".deb
      - name: Set up a cluster of one, and keep a row through a restart
        working-directory: /
        run: |
          sudo pgctl setup --yes --address "$(hostname --all-ip-addresses | cut -d ' ' -f 1)"
          sudo -u postgres psql -c 'create table kept as select 42'
          sudo pgctl restart --force
          test "$(sudo -u postgres psql -Atc 'table kept')" = 42
          sudo pgctl list --check
      - if: failure()
        run: sudo journalctl --no-pager -u 'pgctl-*'
