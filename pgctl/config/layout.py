"""Names the files that `pgctl setup` and `pgctl join` write on a host. Pure."""

from typing import NamedTuple


class Layout(NamedTuple):
    """The paths of those files. `directory` holds configuration, certificates and keys, and `etcd_data` is etcd's data."""

    directory: str = "/etc/pgctl"
    etcd_data: str = "/var/lib/pgctl/etcd"
    owner: str = "postgres"
    """The user who runs PostgreSQL, its agent and etcd."""

    @property
    def configuration(self) -> str:
        return f"{self.directory}/pgctl.yaml"

    @property
    def etcd(self) -> str:
        """etcd's configuration. It is not .yaml, because an agent that is given the directory would read it as its own."""
        return f"{self.directory}/etcd.conf"

    @property
    def etcd_changed(self) -> str:
        """An empty file that exists from a change of etcd's configuration by pgctl until etcd's next start."""
        return f"{self.directory}/etcd.changed"

    @property
    def adoption(self) -> str:
        """The SQL that gives the cluster's roles and passwords to an adopted server, which existed before `pgctl setup`.

        The file remains only if the SQL has failed.
        """
        return f"{self.directory}/adopt.sql"

    @property
    def ca_certificate(self) -> str:
        return f"{self.directory}/ca.crt"

    @property
    def ca_key(self) -> str:
        return f"{self.directory}/ca.key"

    @property
    def certificate(self) -> str:
        """This host's certificate, followed by the CA's, so that a joining host can verify it."""
        return f"{self.directory}/host.crt"

    @property
    def key(self) -> str:
        return f"{self.directory}/host.key"

    @property
    def request(self) -> str:
        """This host's certificate request."""
        return f"{self.directory}/host.csr"
