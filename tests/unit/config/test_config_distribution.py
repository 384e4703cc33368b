"""Advice names the package manager and the packages of the host's own system."""

import pytest

from pgctl.config import distribution, machine
from pgctl.config.distribution import Family, System

_RPMS = "install postgresql17-server postgresql17-contrib etcd"


@pytest.mark.parametrize(
    ("os_release", "redhat_release", "command"),
    [
        ("ID=debian ", "", "apt install postgresql-17 etcd-server"),
        ("ID=linuxmint\r\nID_LIKE=ubuntu\r\n", "", "apt install postgresql-17 etcd-server"),
        ('ID="rocky"\nID_LIKE="rhel fedora"\nVERSION_ID="10.1"', "", f"dnf --enablerepo=pgdg-rhel10-extras {_RPMS}"),
        ('ID="ol"\nID_LIKE="fedora"', "Red Hat release 9.6 (Plow)", f"dnf --enablerepo=pgdg-rhel9-extras {_RPMS}"),
        ("ID=fedora", "Fedora release 43", f"dnf {_RPMS}"),
        ('ID="amzn"\nID_LIKE="fedora"', "", f"dnf {_RPMS}"),
        ('ID="sles"\nID_LIKE="suse"', "", f"zypper {_RPMS}"),
        ("", "", f"({_RPMS} with this system's package manager)"),
    ],
)
def test_packages_have_the_names_of_the_system(tmp_path, os_release, redhat_release, command):
    (tmp_path / "os-release").write_text(os_release)
    (tmp_path / "redhat-release").write_text(redhat_release)
    assert distribution.read(tmp_path)._replace(has_pgdg=True).install_command("postgresql-17", "etcd-server") == command


def test_red_hat_gets_the_repository_and_the_server_of_postgresql_org():
    first, second = System(Family.RED_HAT, "rhel", "9.6", "aarch64").install_command("postgresql").split(" && ")
    assert first.endswith("/EL-9-aarch64/pgdg-redhat-repo-latest.noarch.rpm")
    assert second == "dnf install postgresql18-server postgresql18-contrib"


def test_a_directory_with_only_clients_is_no_server(tmp_path):
    for program in (
        "lib/postgresql/15/bin/postgres",
        "lib/postgresql/18/bin/psql",
        "pgsql-16/bin/postgres",
        "pgsql-17/bin/psql",
    ):
        (tmp_path / program).parent.mkdir(parents=True)
        (tmp_path / program).touch()
    assert list(machine.versioned_directories(tmp_path).values()) == [16, 15]
