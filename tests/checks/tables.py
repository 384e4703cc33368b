"""What only some files of the package may use, and what the pure ones may import.

A row is changed here, with its reason, in the same commit as the file that needs it.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Restricted:
    """Something that only the named files may use. `names` are dotted, and stand for all that is below them."""

    names: tuple[str, ...]
    files: tuple[str, ...]
    reason: str
    free: tuple[str, ...] = ()
    """Names below these that every file may use, such as `importlib.metadata`."""


RESTRICTED = (
    Restricted(
        ("time",),
        (
            "primitives/clock.py",
            "agent/fencing/signals.py",
            "agent/fencing/record.py",
            "setup/proxy/takeover.py",
            "setup/proxy/watcher.py",
        ),
        "others are given a Clock, which tests can turn; the fence and the proxies' watcher must stay small",
    ),
    Restricted(
        ("datetime.datetime.now", "datetime.datetime.utcnow", "datetime.datetime.today", "datetime.date.today"),
        (),
        "the wall clock is a clock too, and clock.py reads it by time.time",
    ),
    Restricted(
        (
            "subprocess",
            "os.system",
            "os.popen",
            "os.fork",
            "os.execv",
            "os.execve",
            "os.execvp",
            "os.execvpe",
            "os.spawnv",
            "os.spawnve",
            "os.posix_spawn",
            "os.posix_spawnp",
            "pty",
        ),
        (
            "postgresql/run.py",
            "agent/fencing/fence.py",
            "agent/system/init.py",
            "cli/commands/tools/demo.py",
            "cli/commands/inspect/psql.py",
            "cli/demo/*",
            "dcs/kubernetes/exec_plugin.py",
            "primitives/offload.py",
            "setup/system/host.py",
            "setup/proxy/watcher.py",
        ),
        "a process needs a deadline and somebody who ends it; the fence outlives its agent, the demo starts whole agents, "
        "a kubeconfig may name a program for logging in, and a host is set up by programs of its own",
    ),
    Restricted(
        ("os.pidfd_open", "signal.pidfd_send_signal", "_signal.pidfd_send_signal", "os.memfd_create", "os.copy_file_range"),
        ("primitives/linux.py",),
        "a Python that was built for an old C library lacks them",
    ),
    Restricted(
        ("os.environ", "os.environb", "os.getenv", "os.putenv", "os.unsetenv"),
        ("config/load.py", "config/privileges.py", "dcs/kubernetes/exec_plugin.py"),
        "the environment is read in one place, and changes with the user; the program of a kubeconfig gets all of it, but "
        "for what is pgctl's",
    ),
    Restricted(
        ("random", "os.urandom"),
        ("dcs/retry.py", "dcs/sqlite/store.py", "dcs/zookeeper/client.py"),
        "only retries, the numbers of leases and the order of servers are random: the same view gives the same decision",
    ),
    Restricted(
        ("secrets", "uuid.uuid1", "uuid.uuid4"),
        (
            "cli/demo/*",
            "setup/cli/*",
            "agent/program.py",
            "backup/cli/*",
            "backup/cipher.py",
            "backup/agent/history_record.py",
        ),
        "what is set up gets passwords and tokens of its own; nothing that decides is random",
    ),
    Restricted(
        ("threading.Thread", "threading.Timer", "concurrent", "_thread", "multiprocessing"),
        (
            "agent/fencing/signals.py",
            "agent/workers/lease_renewal.py",
            "agent/api/server.py",
            "cli/demo/supervisor.py",
            "dcs/kubernetes/watch.py",
            "primitives/threads.py",
            "dcs/zookeeper/lease.py",
        ),
        "threads share a few cells and no more, so it is known which file starts one",
    ),
    Restricted(
        ("threading",),
        (
            "agent/*",
            "backup/agent/*",
            "pair/agent/link.py",
            "cli/changes/outbox.py",
            "cli/demo/supervisor.py",
            "dcs/*",
            "primitives/http_connection.py",
            "postgresql/process/postmasters.py",
            "postgresql/sql/connection.py",
            "postgresql/wal/listing.py",
            "primitives/threads.py",
            "primitives/tls_files.py",
        ),
        "a lock belongs where two threads meet",
    ),
    Restricted(
        ("sys.exit", "os._exit", "builtins.SystemExit", "builtins.exit", "builtins.quit"),
        (
            "cli/program.py",
            "agent/main.py",
            "agent/fencing/process.py",
            "cli/demo/supervisor.py",
            "setup/installation.py",
            "setup/proxy/watcher.py",
        ),
        "only a program's main file exits; all others raise or return",
    ),
    Restricted(
        ("importlib", "pkgutil", "runpy", "builtins.__import__"),
        (
            "dcs/factory.py",
            "cli/command_table.py",
            "features.py",
            "primitives/offload.py",
            "agent/system/late_modules.py",
        ),
        "import-linter does not see a module whose name is computed",
        free=("importlib.metadata", "importlib.resources"),
    ),
    Restricted(
        ("pgctl.agent.system.logs",),
        ("agent/program.py",),
        "a library module asks logging.getLogger; only a program sets logging up",
    ),
    Restricted(
        ("builtins.eval", "builtins.exec", "pickle", "marshal"),
        (),
        "what comes from outside is data",
    ),
    Restricted(
        ("urllib3", "requests", "http.client", "urllib.request"),
        ("primitives/net.py", "primitives/http_connection.py"),
        "every request needs a deadline, and a failure must say whether the request was sent",
    ),
    Restricted(
        ("psycopg2",),
        ("postgresql/sql/connection.py", "cli/session.py", "primitives/libpq.py"),
        "a connection without its timeouts could hang a cycle",
    ),
    Restricted(
        ("pgctl.postgresql.operations.remove_data.remove", "pgctl.postgresql.operations.replaced_data.remove"),
        (
            "postgresql/operations/reclone.py",
            "postgresql/server/local.py",
            "backup/postgresql/recover.py",
        ),
        "data are removed only by what has passed the gate `ha.irreversible`, or by a recovery that an operator confirmed",
    ),
    Restricted(
        ("pgctl.postgresql.operations.reclone", "pgctl.postgresql.operations.rewind.rewind"),
        ("postgresql/server/local.py",),
        "only the jobs Rebuild and Rewind give up data, and `decide` passes them through the gate `ha.irreversible`",
    ),
    Restricted(("etcd",), ("dcs/etcd2/client.py",), "a store's client library is used by its backend alone"),
    Restricted(("consul",), ("dcs/consul/client.py",), "a store's client library is used by its backend alone"),
    Restricted(("kazoo",), ("dcs/zookeeper/*",), "a store's client library is used by its backend alone"),
    Restricted(("sqlite3",), ("dcs/sqlite/*",), "a store's client library is used by its backend alone"),
    Restricted(
        ("cryptography",),
        ("setup/certificates/x509.py", "backup/cipher.py"),
        "it is large, and is loaded only to sign or to encrypt",
    ),
    Restricted(("click",), ("cli/*", "*/cli/*"), "the agent does not need what the command line needs"),
    Restricted(("prettytable",), ("cli/output/formats.py",), "a formatter is imported when its format is asked for"),
)


@dataclass(frozen=True)
class Pure:
    """Files that may import only `own`, of the package, and `standard`, modules that neither wait nor see the machine."""

    files: tuple[str, ...]
    own: tuple[str, ...]
    standard: tuple[str, ...]


_VALUES = (
    "__future__",
    "abc",
    "base64",
    "bisect",
    "collections",
    "contextlib",
    "copy",
    "dataclasses",
    "datetime",
    "decimal",
    "difflib",
    "enum",
    "fractions",
    "functools",
    "hashlib",
    "heapq",
    "ipaddress",
    "itertools",
    "json",
    "math",
    "operator",
    "re",
    "shlex",
    "string",
    "textwrap",
    "types",
    "typing",
    "urllib.parse",
    "zlib",
)

PURE = (
    Pure(
        ("primitives/errors.py", "primitives/units.py", "primitives/spelling.py", "primitives/quoting.py"),
        ("pgctl.primitives.errors", "pgctl.primitives.units"),
        _VALUES,
    ),
    Pure(
        ("model/*",),
        (
            "pgctl.model",
            "pgctl.primitives.errors",
            "pgctl.primitives.units",
            "pgctl.primitives.quoting",
            "pgctl.primitives.spelling",
        ),
        _VALUES,
    ),
    Pure(
        ("ha/*",),
        ("pgctl.ha", "pgctl.model", "pgctl.primitives.errors", "pgctl.primitives.units", "pgctl.primitives.quoting"),
        _VALUES,
    ),
    Pure(("verdict/availability.py",), ("pgctl.model", "pgctl.primitives.units"), _VALUES),
    *(
        Pure(
            (f"{name}/rules/*",),
            (
                f"pgctl.{name}.rules",
                "pgctl.ha",
                "pgctl.model",
                "pgctl.verdict.availability",
                "pgctl.primitives.errors",
                "pgctl.primitives.units",
            ),
            _VALUES,
        )
        for name in ("upgrade", "backup", "pair")
    ),
)

HIDDEN_IMPORTS = {
    "setup/certificates/ca.py": "an idle agent would keep `cryptography` in memory, which it needs only to sign",
    "backup/cipher.py": "only a primary with backups needs `cryptography`",
    "primitives/linux.py": "the fence would keep ctypes in memory, which few Pythons need",
    "primitives/spelling.py": "help and agents would load what compares names, for a name that hardly anybody mistypes",
    "cli/output/formats.py": "a formatter is imported when its format is asked for, and only a terminal has a width",
    "dcs/factory.py": "a DCS client costs 100 to 250 ms to import, and one of many is wanted",
    "cli/main.py": "Ctrl-C during the imports must print no traceback",
    "cli/program.py": "help and the completion of a command's name need only the table of commands",
    "cli/invocation.py": "only a program that is called as patronictl needs that tool's wording",
    "cli/context.py": "what asks members takes a tenth of the time of `list`, which asks the store alone",
    "cli/changes/outbox.py": "the same, and every context has an outbox",
    "cli/changes/record.py": "the same",
    "cli/commands/inspect/list.py": "a table in a pipe needs neither the members' answers nor the verdict",
    "model/overview/pictures.py": "`list` in a pipe draws it without answers, whose types are slow to import",
    "model/overview/acting_leader.py": "the same",
    "model/failover/leader_contact.py": "the same",
    "model/overview/agent_advice.py": "the same",
    "model/overview/expectations.py": "the same",
    "model/overview/restarts.py": "the same",
    "cli/command_table.py": "a command imports what it needs, and one of many is wanted",
}
"""The only files with an import inside a function, or for type checkers alone."""
