"""What differs between the families of Linux systems. Red Hat's is taken with the packages of postgresql.org."""

import os
import re
from enum import Enum
from pathlib import Path
from typing import NamedTuple

_POSTGRESQL = "18"
"""The version to advise where packages have no default one."""
_REPOSITORY = "https://download.postgresql.org/pub/repos/yum/reporpms/EL-{}-{}/pgdg-redhat-repo-latest.noarch.rpm"
_EPEL = "https://dl.fedoraproject.org/pub/epel/epel-release-latest-{}.noarch.rpm"


class Family(Enum):
    """The values are those of ID and ID_LIKE in os-release(5). The first one that a system names counts."""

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
        names = " ".join(map(self._package, packages))
        if self.family is Family.UNKNOWN:
            return f"(install {names} with this system's package manager)"
        if self.family is not Family.RED_HAT:
            return f"{'zypper' if self.family is Family.SUSE else 'dnf'} install {names}"
        release = self.version.partition(".")[0]
        # The system's own HAProxy is too old before 9.7, and it has no etcd.
        extras = f"--enablerepo=pgdg-rhel{release}-extras " if {"etcd-server", "haproxy"} & set(packages) else ""
        lacks_repository = not self.has_pgdg and not set(packages) <= {"keepalived", "iproute2"}
        first = f"dnf install {_REPOSITORY.format(release, self.architecture)} && " if lacks_repository else ""
        if "pgbackrest" in packages:  # it needs libssh2, which only EPEL has
            first += f"dnf install {_EPEL.format(release)} && "
        return f"{first}dnf {extras}install {names}"

    def _package(self, package: str) -> str:
        if server := re.fullmatch(r"postgresql-?(\d*)", package):
            major = server[1] or {Family.RED_HAT: _POSTGRESQL, Family.AMAZON: "17"}.get(self.family, "")
            return f"postgresql{major}-server postgresql{major}-contrib"
        if package == "iproute2" and self.family is not Family.SUSE:
            return "iproute"
        return package.removesuffix("-server")


def read(etc: Path = Path("/etc")) -> System:
    """Returns the system of this host."""
    fields = dict(re.findall(r"""(?m)^(\w+)=["']?([^"'\n]*?)["']?[ \t]*$""", _text(etc / "os-release")))
    name = fields.get("ID", "linux")
    version = fields.get("VERSION_ID", "")
    families = {family.value: family for family in Family} | {"ubuntu": Family.DEBIAN}
    family = next(
        (families[each] for each in (name, *fields.get("ID_LIKE", "").split()) if each in families), Family.UNKNOWN
    )
    # Some derivatives, such as Oracle Linux, name only Fedora as their relative.
    if name not in ("fedora", "amzn") and (release := re.search(r"release ([\d.]+)", _text(etc / "redhat-release"))):
        family = Family.RED_HAT
        version = release[1]
    return System(family, name, version, os.uname().machine, os.path.exists(etc / "yum.repos.d/pgdg-redhat-all.repo"))


def _text(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig", "replace")
    except OSError:
        return ""
