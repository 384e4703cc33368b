"""The checks find what they are for, and leave alone what only looks like it."""

import pytest

from tests.checks import rules
from tests.checks.source import SourceFile

CASES = [
    (rules.hidden_import, "primitives/clock.py", "def f():\n    import re", ["re"]),
    (rules.hidden_import, "primitives/clock.py", "class C:\n    def f(self):\n        from re import sub", ["re.sub"]),
    (rules.hidden_import, "cli/command_table.py", "def f():\n    import re", []),
    (
        rules.hidden_import,
        "primitives/clock.py",
        "import typing\nif typing.TYPE_CHECKING:\n    import re",
        ["TYPE_CHECKING"],
    ),
    (rules.restricted, "primitives/net.py", "import time", ["time"]),
    (rules.restricted, "primitives/clock.py", "import time\ntime.sleep(1)", []),
    (rules.restricted, "primitives/net.py", "import timeit", []),
    (rules.restricted, "primitives/net.py", "import os\nos.environ['A']", ["os.environ"]),
    (rules.restricted, "primitives/net.py", "from os import environ as e", ["os.environ"]),
    (rules.restricted, "config/load.py", "import os\nos.environ['A']", []),
    (rules.restricted, "primitives/net.py", "import os\nos.path.join('a')", []),
    (rules.restricted, "primitives/net.py", "import os\nos.execvp('a', ['a'])", ["subprocess"]),
    (rules.restricted, "primitives/net.py", "import datetime as d\nd.datetime.now(d.UTC)", ["datetime.datetime.now"]),
    (rules.restricted, "primitives/net.py", "from datetime import datetime\ndatetime.now()", ["datetime.datetime.now"]),
    (rules.restricted, "primitives/net.py", "clock.now()", []),
    (rules.restricted, "dcs/etcd3.py", "import threading\nthreading.Lock()", []),
    (rules.restricted, "dcs/etcd3.py", "import threading\nthreading.Thread()", ["threading.Thread"]),
    (rules.restricted, "cli/ask.py", "import importlib.metadata", ["importlib"]),
    (rules.restricted, "cli/ask.py", "from importlib import metadata", []),
    (rules.restricted, "cli/ask.py", "from urllib3 import Timeout", ["urllib3"]),
    (rules.restricted, "cli/ask.py", "raise SystemExit(1)", ["sys.exit"]),
    (rules.pure, "ha/types/view.py", "from pgctl.model import lsn\nfrom collections.abc import Set", []),
    (rules.pure, "ha/types/view.py", "import logging\nfrom pgctl.agent import jobs", ["logging", "pgctl.agent.jobs"]),
    (rules.pure, "model/wal/lsns.py", "from pgctl.modelling import x", ["pgctl.modelling.x"]),
    (rules.pure, "model/wal/lsns.py", "def f():\n    global x", ["global"]),
    (rules.pure, "agent/jobs.py", "import logging", []),
]


@pytest.mark.parametrize(("rule", "path", "text", "subjects"), CASES)
def test_a_rule(rule, path, text, subjects):
    assert [found.subject for found in rule(SourceFile(path, text))] == subjects
