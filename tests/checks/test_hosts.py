"""The tests on hosts run only before a release. This shows in between that they can be collected, and which would run."""

import os
import re
import subprocess
import sys

from tests.checks.source import ROOT


def test_each_part_runs_over_ipv4_and_three_also_over_ipv6():
    def output(*words):
        environment = os.environ | {"IP": ""}
        return subprocess.run(words, cwd=ROOT, env=environment, capture_output=True, text=True, check=True).stdout

    parts = set(output("scripts/hosts/hosts-test.sh", "--list").split())
    collected = output(sys.executable, "-m", "pytest", "--collect-only", "-q", "tests/hosts").replace("_", "-")
    assert set(re.findall(r"test-([\w-]+)\.py::.*\[IPv4\b", collected)) == parts
    assert set(re.findall(r"test-([\w-]+)\.py::.*\[IPv6\b", collected)) == {"address", "members", "quorum"}
