"""Checks that a command refuses a host, and changes nothing on it."""

import re

AS_POSTGRES = "cd / && runuser -u postgres --"
_DATA = "/var/lib/postgresql/data"
_STATE = f"""\
find /etc /usr/local {_DATA}/pg_hba.conf* {_DATA}/postmaster.opts -printf '%p %u %m %s %T@\\n' 2>&1 | sort
ls /var/lib /var/lib/postgresql /var/log
systemctl show -p Id,MainPID 'postgres*' 'etcd*' 'pgctl*' 'pgbouncer*' | sort
"""


def refused(host, command, *patterns):
    """Asserts that the command names exactly these obstacles, and leaves the host unchanged. Returns the printed fixes."""
    before = host.probe(_STATE)
    result = host.attempt(command)
    problems = re.findall(r"(?m)^\d+\. (.*)", result.stderr)
    assert result.status in (1, 2) and "nothing was changed" in result.stderr
    assert len(problems) == len(patterns) and all(map(re.search, patterns, problems)), problems
    assert host.probe(_STATE) == before
    return re.findall(r"(?m)^ {7}(\S.*)", result.stderr)
