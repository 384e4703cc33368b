"""Recognizes this host's Linux distribution, and knows its data directory and how it installs packages.

On Red Hat's family, PostgreSQL is taken from the repositories of postgresql.org (PGDG).
"""

import os
import re
from enum import Enum
from pathlib import Path
from typing import NamedTuple

_ADVISED_VERSION = "18"
"""The version to advise where packages have no default one."""
_PGDG_REPOSITORY = "https://download.postgresql.org/pub/repos/yum/reporpms/EL-{}-{}/pgdg-redhat-repo-latest.noarch.rpm"
_EPEL_REPOSITORY = "https://dl.fedoraproject.org/pub/epel/epel-release-latest-{}.noarch.rpm"
_OS_RELEASE_LINE = r"""(?m)^(\w+)=["']?([^"'\n]*?)["']?[ \t]*$"""
"""A name and its value, such as `ID="rocky"` or `ID=debian`."""


class Family(Enum):
    """A family of distributions, by the values of ID and ID_LIKE in os-release(5). The first known one is used."""

    DEBIAN = "debian"
    RED_HAT = "rhel"
    AMAZON = "amzn"
    FEDORA = "fedora"
    SUSE = "suse"
    UNKNOWN = "linux"


class System(NamedTuple):
    """An operating system, such as ubuntu 24.04. Its methods are pure, and take Debian's names of packages."""

    family: Family = Family.DEBIAN
    name: str = "debian"
    version: str = ""
    architecture: str = "x86_64"
    has_pgdg: bool = False
    """Whether dnf knows the repositories of postgresql.org."""

    @property
    def data_dir(self) -> str:
        """The default data directory, in the home of the user postgres."""
        return "/var/lib/postgresql/data" if self.family in (Family.DEBIAN, Family.UNKNOWN) else "/var/lib/pgsql/data"

    def install_command(self, *packages: str) -> str:
        """Returns the command that installs the packages, or words to that effect if the system is unknown."""
        if self.family is Family.DEBIAN:
            return f"apt install {' '.join(packages)}"
        names = " ".join(map(self._rpm_names, packages))
        if self.family is Family.UNKNOWN:
            return f"(install {names} with this system's package manager)"
        if self.family is not Family.RED_HAT:
            return f"{'zypper' if self.family is Family.SUSE else 'dnf'} install {names}"
        # Red Hat's family may need further repositories first.
        release = self.version.partition(".")[0]
        # The system's own HAProxy is too old before 9.7, and it has no etcd.
        needs_extras = "etcd-server" in packages or "haproxy" in packages
        extras_option = f"--enablerepo=pgdg-rhel{release}-extras " if needs_extras else ""
        in_own_repositories = ("keepalived", "iproute2")
        needs_pgdg = any(package not in in_own_repositories for package in packages)
        add_repositories = ""
        if needs_pgdg and not self.has_pgdg:
            add_repositories += f"dnf install {_PGDG_REPOSITORY.format(release, self.architecture)} && "
        if "pgbackrest" in packages:  # it needs libssh2, which only EPEL has
            add_repositories += f"dnf install {_EPEL_REPOSITORY.format(release)} && "
        return f"{add_repositories}dnf {extras_option}install {names}"

    def _rpm_names(self, package: str) -> str:
        """Translates the name of a Debian package to the names of its RPM packages."""
        if server := re.fullmatch(r"postgresql-?(\d*)", package):
            # On these two families the package's name must have a major version. Elsewhere it may have none.
            default_major = {Family.RED_HAT: _ADVISED_VERSION, Family.AMAZON: "17"}.get(self.family, "")
            major = server[1] or default_major
            return f"postgresql{major}-server postgresql{major}-contrib"
        if package == "iproute2" and self.family is not Family.SUSE:
            return "iproute"
        return package.removesuffix("-server")  # Debian's etcd-server is etcd


def read(etc: Path = Path("/etc")) -> System:
    """Returns the system of this host."""
    fields = dict(re.findall(_OS_RELEASE_LINE, _read_or_empty(etc / "os-release")))
    name = fields.get("ID", "linux")
    version = fields.get("VERSION_ID", "")
    family_by_id = {family.value: family for family in Family} | {"ubuntu": Family.DEBIAN}
    ids = (name, *fields.get("ID_LIKE", "").split())
    family = next((family_by_id[os_id] for os_id in ids if os_id in family_by_id), Family.UNKNOWN)
    # Some derivatives of Red Hat, such as Oracle Linux, name only Fedora as their relative.
    if name not in ("fedora", "amzn"):
        release = re.search(r"release ([\d.]+)", _read_or_empty(etc / "redhat-release"))
        if release:
            family = Family.RED_HAT
            version = release[1]
    has_pgdg = os.path.exists(etc / "yum.repos.d/pgdg-redhat-all.repo")
    return System(family, name, version, architecture=os.uname().machine, has_pgdg=has_pgdg)


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig", "replace")
    except OSError:
        return ""
