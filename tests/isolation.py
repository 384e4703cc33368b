"""Hides the user's variables and files from tests and benchmarks, and from the programs that they start.

A variable overrides `-c`, and a default file is read without one. With either, a test could change a real cluster.
"""

import atexit
import os
import shutil
import tempfile
import time
from pathlib import Path

from pgctl.config import load, variables

HOME_VARIABLE = "PGCTL_TEST_HOME"
"""It names the empty home directory, and tells a child process that its variables come from the tests."""
OWN_VARIABLES = frozenset(
    {
        HOME_VARIABLE,
        "PGCTL_ETCD",
        "PGCTL_EXAMPLES",
        "PGCTL_KUBE_APISERVER",
        "PGCTL_PACKAGE",
        "PGCTL_PATRONI",
        "PGCTL_PG_BINDIR",
        "PGCTL_PG_VERSIONS",
        "PGCTL_REGRESS",
        "PGCTL_RUN_AS",
        "PGCTL_SIM_SEEDS",
        "PGCTL_SMALL_DISK",
        "PGCTL_STATUS_SEEDS",
        "PGCTL_TARGET",
        "PGCTL_UPGRADE_MINUTES",
        "PGCTL_UPGRADE_SEED",
        "PGCTL_UPGRADE_SEEDS",
        "PGCTL_VENV",
    }
)
"""These configure the tests and the scripts. pgctl reads none of them."""

_OF_OTHER_PROGRAMS = ("PATRONI", "PSQL", "ETCD", "CONSUL_", "ZOO", "KUBE", "BARMAN_", "WALG_", "WALE_", "RCLONE_")
"""Prefixes of the programs that tests start. Those of libpq, pgBackRest and the clouds are in `load.environment`."""
_OF_SYSTEMD = ("NOTIFY_SOCKET", "RUNTIME_DIRECTORY", "SYSTEMD_EXEC_PID")
_OF_TERMINALS = ("COLORTERM", "FORCE_COLOR", "CLICOLOR", "CLICOLOR_FORCE", "LESS")
_WEB_PROXIES = ("http_proxy", "https_proxy", "all_proxy", "no_proxy")


def isolate(*, downloads: bool = False) -> None:
    """Changes this process's environment, unless its parent has done so. With `downloads`, the web proxies stay."""
    if HOME_VARIABLE in os.environ:
        return
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")  # where `make services` keeps programs
    for name in _users_variables(downloads=downloads):
        del os.environ[name]
    home = tempfile.mkdtemp(prefix="pgctl-home-")
    os.chmod(home, 0o755)  # root's tests run programs as other users too
    atexit.register(_remove_home, home, os.getpid())
    os.environ.update({HOME_VARIABLE: home, "HOME": home, "XDG_CACHE_HOME": cache, "LANG": "C.UTF-8"})
    time.tzset()
    _hide_files_of_host()


def _users_variables(*, downloads: bool) -> set[str]:
    named = {*load.CTL_VARIABLES, *load.DCS_VARIABLES, *load.environment(), *_OF_SYSTEMD, *_OF_TERMINALS, "SUDO_USER"}
    prefixes = (*variables.PREFIXES, *_OF_OTHER_PROGRAMS)
    proxies = () if downloads else _WEB_PROXIES
    found = {name for name in os.environ if name in named or name.startswith(prefixes) or name.lower() in proxies}
    return found - OWN_VARIABLES


def _hide_files_of_host() -> None:
    """If this host has a default file such as /etc/pgctl/pgctl.yaml, puts an empty one into the home, which comes first."""
    if load.ctl_path(None) is not None:
        last_file_of_user = [path for path in load.CTL_DEFAULTS if path.startswith("~")][-1]  # the demo writes the first
        empty_file = Path(last_file_of_user).expanduser()
        empty_file.parent.mkdir(parents=True)
        empty_file.write_text("{}\n")


def _remove_home(home: str, owner_pid: int) -> None:
    if os.getpid() == owner_pid:  # a forked child runs the exit handlers too
        shutil.rmtree(home, ignore_errors=True)
