"""`files.md` of the internals, from the table of the agent's files."""

import ast
import inspect
from itertools import pairwise

from pgctl.model.server import agent_files
from tests.docs.rule_pages import GENERATED

_PAGE = """{generated}

# Files of the agent

`pgctl/model/server/agent_files.py` declares the files in and beside the data directory. A failed write or an unreadable
file fails the work with an error, unless its row says otherwise. An unreadable file that *binds* has the effect of a
readable one. A *copied* file is one that the agent's clone, rewind or restore has brought from other data. `pgctl leave`
removes the files that a copy can bring, except the host's own.

## In the data directory

| file | meaning | a failed write | an unreadable file | a copied file |
|---|---|---|---|---|
{inside}

## Beside the data directory

No copy brings these, and none changes them.

| file | meaning | a failed write | an unreadable file |
|---|---|---|---|
{beside}

## In the run directory

These files are valid only until the next boot of the machine.

| file | meaning |
|---|---|
| `fence` | The time until which the server may accept writes. |
| `fence.lock`, `fence.log` | The lock of the fence process, and what it has done. |
| `promise` | What this member has promised to a [leader that cannot reach the DCS](fencing.md). |
| `watchdog` | The name of the watchdog device, while the leader has it open. |

## On a host from `pgctl setup`

In `/etc/pgctl`, `etcd.changed` means that new settings or a new CA wait for a restart of etcd, and `proxies.removed`
means that this host must not run proxies. pgctl overwrites the files in `/etc/pgctl-proxy` at each change, except
`pgbouncer.local.ini`. The agent reports such changes in `/run/pgctl/proxies.heartbeat`.

## Versions

A file names the version of its format (`pgctl/primitives/file_versions.py`). The agent reads every earlier version, and a
later one counts as unreadable. All files have version 1, except {later}. The version of `fence` also applies to
`fence.lock` and `watchdog`. `patroni.dynamic.json` and PostgreSQL's files keep their own formats.
"""


def page() -> str:
    inside, beside = [], []
    for row, meaning in pairwise(ast.parse(inspect.getsource(agent_files)).body):
        file = getattr(agent_files, row.targets[0].id) if isinstance(row, ast.Assign) else None
        if not isinstance(file, agent_files.AgentFile):
            continue
        assert isinstance(meaning, ast.Expr), f"give the row of {file.name} a docstring"
        exceptions = ("" if policy.name == "RAISES" else policy.value for policy in (file.failed_write, file.unreadable))
        cells = " | ".join((meaning.value.value, *exceptions))
        if file.is_beside:
            beside.append(f"| `{file.path('<data_dir>')}` | {cells} |")
        else:
            inside.append(f"| `{file.name}` | {cells} | {file.copied.value} |")
    later = ", ".join(f"`{file.name}` ({file.version})" for file in agent_files.ALL if file.version > 1)
    text = _PAGE.format(generated=GENERATED, inside="\n".join(inside), beside="\n".join(beside), later=later)
    return text.replace("|  |  |", "|||").replace("|  |", "||")
