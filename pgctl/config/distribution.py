"""What differs between Debian's family of systems and Red Hat's, with the packages of postgresql.org."""

import os
import re


def is_red_hat() -> bool:
    return os.path.exists("/etc/redhat-release")


def data_dir(*, red_hat: bool) -> str:
    """The default data directory, in the home of the user postgres."""
    return "/var/lib/pgsql/data" if red_hat else "/var/lib/postgresql/data"


def install_command(*packages: str, red_hat: bool) -> str:
    """The command that installs what Debian calls `packages`."""
    return " ".join(("dnf", "install", *map(_of_red_hat, packages)) if red_hat else ("apt", "install", *packages))


def _of_red_hat(package: str) -> str:
    if server := re.fullmatch(r"postgresql-?(\d*)", package):
        return f"postgresql{server[1]}-server"
    return {"etcd-server": "etcd", "iproute2": "iproute"}.get(package, package)
