# All that CI does is in .ci/run, which any other forge can call as well.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: debian:12
      # Tests make namespaces and mounts, and leave orphans for an init to collect.
      options: --privileged --init
    steps:
      - run: apt-get update -q && apt-get install -y -q ca-certificates git procps
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: .ci/run
