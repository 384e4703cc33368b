"""A certificate authority for one test, and what it signs: PEM files in a directory, made by openssl."""

import subprocess
from pathlib import Path

FOR_BOTH = "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n"


class Authority:
    """`cacert` is its own certificate; those it issues are good for servers at 127.0.0.1 and for clients."""

    def __init__(self, directory: Path, *, is_plain: bool = False) -> None:
        """A plain CA lacks the extension keyUsage, which strict verification requires."""
        directory.mkdir(exist_ok=True)
        self._directory = directory
        about = ("-subj", "/CN=ca", *(() if is_plain else ("-addext", "keyUsage=keyCertSign")))
        self._openssl("req", "-x509", *NEW, "-days", "2", *about, "-keyout", "ca.key", "-out", "ca.pem")
        self.cacert = self._file("ca.pem")

    def issue(self, name: str, subject: str, host: str = "IP:127.0.0.1") -> tuple[str, str]:
        """Paths of a certificate and its key."""
        extensions = self._directory / f"{name}.ext"
        extensions.write_text(FOR_BOTH.replace("IP:127.0.0.1", host), encoding="utf-8")
        self._openssl("req", *NEW, "-subj", subject, "-keyout", f"{name}.key", "-out", f"{name}.csr")
        self._openssl(
            "x509",
            "-req",
            "-days",
            "2",
            "-in",
            f"{name}.csr",
            "-CA",
            "ca.pem",
            "-CAkey",
            "ca.key",
            "-CAcreateserial",
            "-extfile",
            f"{name}.ext",
            "-out",
            f"{name}.crt",
        )
        return self._file(f"{name}.crt"), self._file(f"{name}.key")

    def issue_expired(self, name: str) -> tuple[str, str]:
        """The same for one that ended with the year 2020."""
        cert, key = self.issue(name, "/CN=old")
        (self._directory / "ca.cnf").write_text(PAST, encoding="utf-8")
        (self._directory / "issued").write_text("", encoding="utf-8")
        dates = ("-startdate", "20200101000000Z", "-enddate", "20201231235959Z")
        files = (
            "-cert",
            "ca.pem",
            "-keyfile",
            "ca.key",
            "-extfile",
            f"{name}.ext",
            "-in",
            f"{name}.csr",
            "-out",
            f"{name}.crt",
        )
        self._openssl("ca", "-batch", "-notext", "-config", "ca.cnf", *dates, *files)
        return cert, key

    def joined(self, name: str) -> str:
        """The path of one file with the key and the certificate that were issued under that name."""
        path = self._directory / f"{name}.pem"
        path.write_text("".join((self._directory / f"{name}.{part}").read_text() for part in ("key", "crt")))
        return str(path)

    def client(self) -> dict[str, object]:
        """The options of a store's section for a client with a certificate of this authority.

        Its subject has no name: etcd's gateway would refuse it with one.
        """
        cert, key = self.issue("client", "/O=lab")
        return {"cacert": self.cacert, "cert": cert, "key": key}

    def _file(self, name: str) -> str:
        return str(self._directory / name)

    def _openssl(self, *arguments: str) -> None:
        subprocess.run(["openssl", *arguments], cwd=self._directory, check=True, capture_output=True)


PAST = """
[ca]
default_ca = past
[past]
database = issued
rand_serial = yes
new_certs_dir = .
default_md = sha256
policy = any
[any]
commonName = supplied
"""
"""For `openssl ca`, which alone signs for a time that is over."""
NEW = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
"""Not RSA, whose keys take a hundred times as long to make."""
