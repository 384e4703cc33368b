"""Earlier releases had the program openssl create keys and certificates. Today's are the same, and theirs stay usable."""

import re
import ssl
import subprocess
import time
from pathlib import Path

import pytest

from pgctl.config.layout import Layout
from pgctl.setup.certificates import ca
from pgctl.setup.system import host

P256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
EXTENSIONS = """\
subjectAltName=DNS:db1,IP:2001:db8::1,DNS:localhost,IP:127.0.0.1,IP:::1
extendedKeyUsage=serverAuth,clientAuth
basicConstraints=CA:FALSE
authorityKeyIdentifier=keyid
"""


def openssl(directory, words):
    return subprocess.run(["openssl", *words.split()], cwd=directory, check=True, capture_output=True, text=True).stdout


def set_up_by_openssl(directory, ca_key=P256):
    """The commands of earlier releases."""
    directory.mkdir()
    (directory / "host.ext").write_text(EXTENSIONS)
    about = "-subj /CN=pgctl -days 36500 -addext keyUsage=critical,keyCertSign,cRLSign"
    openssl(directory, f"req -x509 {ca_key} -nodes {about} -keyout ca.key -out ca.crt")
    openssl(directory, f"req -new {P256} -nodes -subj /CN=db1 -keyout host.key -out host.csr")
    openssl(directory, "x509 -req -in host.csr -CA ca.crt -CAkey ca.key -days 800 -extfile host.ext -out host.crt")
    return directory


def described(directory, words):
    """What openssl shows of a file, without random numbers and times of day."""
    text = re.sub(r"\s+(?:[0-9a-fA-F]{2}[:\n]\s*){8,}", " ...\n", openssl(directory, f"{words} -text -noout"))
    return re.sub(r"(Not Before|Not After) ?:.*", r"\1", text)


def lifetime(directory, name):
    dates = openssl(directory, f"x509 -in {name} -noout -dates").splitlines()
    start, end = (ssl.cert_time_to_seconds(line.partition("=")[2]) for line in dates)
    return round((end - start) / 3600)


def test_new_files_are_as_openssl_made_them(tmp_path):
    old, new = set_up_by_openssl(tmp_path / "old"), tmp_path / "new"
    layout = Layout(str(new))
    host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "db1", "2001:db8::1")])
    for words in ("x509 -in ca.crt", "x509 -in host.crt", "req -in host.csr", "pkey -in ca.key", "pkey -in host.key"):
        assert described(new, words) == described(old, words)
    for name in ("ca.crt", "host.crt"):
        assert lifetime(new, name) == lifetime(old, name)
    modes = {path.name: path.stat().st_mode & 0o777 for path in new.iterdir()}
    assert modes == {"ca.key": 0o600, "host.key": 0o600, "ca.crt": 0o644, "host.crt": 0o644, "host.csr": 0o644}
    for name in modes:
        assert (new / name).read_text().splitlines()[0] == (old / name).read_text().splitlines()[0]


@pytest.mark.parametrize("ca_key", [P256, "-newkey rsa:2048", "-newkey ed25519"])
def test_a_ca_and_a_request_of_openssl_are_signed_as_it_did(tmp_path, ca_key):
    old = set_up_by_openssl(tmp_path / "old", ca_key)
    texts = (Path(old, name).read_text() for name in ("host.csr", "ca.crt", "ca.key"))
    (old / "new.crt").write_text(ca.sign(*texts, name="db1", address="2001:db8::1", now=time.time()))
    openssl(old, "verify -x509_strict -CAfile ca.crt -purpose sslserver -verify_ip 2001:db8::1 new.crt")
    assert described(old, "x509 -in new.crt") == described(old, "x509 -in host.crt")
    same = "-noout -pubkey -ext subjectKeyIdentifier,authorityKeyIdentifier"
    assert openssl(old, f"x509 -in new.crt {same}") == openssl(old, f"x509 -in host.crt {same}")
