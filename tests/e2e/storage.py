"""A server on the loopback for each kind of repository. The options of each name that server, so no cloud is contacted."""

import base64
import getpass
import hmac
import json
import os
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from email.utils import formatdate
from pathlib import Path
from typing import NamedTuple

import pytest
import urllib3

from tests.contract import services

KEY, SECRET = "the-key-id", "the-secret-of-the-key"


class Storage(NamedTuple):
    location: str
    options: tuple[str, ...]
    """For `pgctl backup enable`."""
    process: subprocess.Popen

    @property
    def words(self):
        return (self.location, *self.options)


def _program(name, how="make services"):
    return services.find(name) or pytest.skip(f"needs {name}: {how}")


def _prepare(directory, secret=SECRET):
    """Makes a certificate for localhost and a file with the secret. Returns a port, and the options that name all three."""
    directory.mkdir(parents=True, exist_ok=True)
    request = (
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost,IP:127.0.0.1"
    )
    files = ("-keyout", "server.key", "-out", "server.crt")
    subprocess.run([*request.split(), *files], cwd=directory, check=True, capture_output=True)
    (directory / "secret").write_text(f"{secret}\n")
    (port,) = services.free_ports(1)
    options = (
        "--endpoint",
        f"localhost:{port}",
        "--ca-file",
        f"{directory}/server.crt",
        "--secret-file",
        f"{directory}/secret",
    )
    return port, options


@contextmanager
def _serving(words, directory, port, **variables):
    with (
        open(directory / "log", "ab") as log,
        subprocess.Popen(words, cwd=directory, stdout=log, stderr=log, env={**os.environ, **variables}) as process,
    ):
        try:
            deadline = time.monotonic() + 120
            while not _listens(port):
                assert process.poll() is None and time.monotonic() < deadline, (directory / "log").read_text()
                time.sleep(0.05)
            yield process
        finally:
            process.kill()


def _listens(port):
    with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
        return True
    return False


@contextmanager
def s3(directory):
    """rclone, whose objects are plain files below `objects/backups`."""
    program = _program("rclone")
    port, options = _prepare(directory)
    (directory / "objects/backups").mkdir(parents=True)
    words = (
        f"serve s3 --config= --addr 127.0.0.1:{port} --cert server.crt --key server.key --auth-key {KEY},{SECRET} objects"
    )
    with _serving([program, *words.split()], directory, port) as process:
        yield Storage("s3://backups/prod", (*options, "--key-id", KEY), process)


@contextmanager
def versioned_s3(directory):
    """MinIO, with a bucket that keeps versions. Yields the storage, and a function that runs rclone on the server `s3:`."""
    program, client = _program("minio", "make services SERVICES=emulators"), _program("rclone")
    port, options = _prepare(directory)
    (directory / "public.crt").symlink_to("server.crt")
    (directory / "private.key").symlink_to("server.key")
    words = [program, "server", "--quiet", "--certs-dir", directory, "--address", f"127.0.0.1:{port}", "objects"]
    variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    (directory / "rclone.conf").write_text(
        f"[s3]\ntype = s3\nprovider = Minio\nendpoint = https://localhost:{port}\n"
        f"access_key_id = {KEY}\nsecret_access_key = {SECRET}\n"
    )

    def rclone(*arguments):
        command = [client, "--config=rclone.conf", "--ca-cert=server.crt", *arguments]
        subprocess.run(command, cwd=directory, check=True, timeout=120, env={})

    with _serving(words, directory, port, **variables) as process:
        rclone("mkdir", "s3:backups")
        rclone("backend", "versioning", "s3:backups", "Enabled")
        yield Storage("s3://backups/prod", (*options, "--key-id", KEY), process), rclone


@contextmanager
def azure(directory):
    program, key = _program("azurite-blob", "make services SERVICES=emulators"), base64.b64encode(SECRET.encode()).decode()
    port, options = _prepare(directory, key)
    words = f"--blobHost 127.0.0.1 --blobPort {port} --cert server.crt --key server.key --inMemoryPersistence --silent"
    words += " --disableProductStyleUrl --disableTelemetry --skipApiVersionCheck"
    with _serving([program, *words.split()], directory, port, AZURITE_ACCOUNTS=f"acme:{key}") as process:
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2021-06-08"}
        signed = "PUT" + "\n" * 12 + "".join(f"{name}:{value}\n" for name, value in headers.items())
        signature = hmac.digest(SECRET.encode(), f"{signed}/acme/acme/backups\nrestype:container".encode(), "sha256")
        headers["Authorization"] = f"SharedKey acme:{base64.b64encode(signature).decode()}"
        with urllib3.HTTPSConnectionPool("localhost", port, ca_certs=str(directory / "server.crt")) as pool:
            answer = pool.request("PUT", "/acme/backups?restype=container", headers=headers, timeout=60)
        assert answer.status == 201, answer.data
        yield Storage("azure://backups/prod", (*options, "--account", "acme"), process)


@contextmanager
def gcs(directory):
    """The key of its service account names the emulator as the server for tokens."""
    python = Path(_program("gcp-storage-emulator")).resolve().with_name("python")
    port, options = _prepare(directory)
    key = {"type": "service_account", "client_email": "backups@localhost", "token_uri": f"https://localhost:{port}/token"}
    (directory / "secret").write_text(json.dumps(key | {"private_key": (directory / "server.key").read_text()}, indent=2))
    with _serving([python, "-I", Path(__file__).with_name("gcs_server.py"), str(port)], directory, port) as process:
        yield Storage("gs://backups/prod", options, process)


@contextmanager
def sftp(directory):
    """OpenSSH, for this user alone, with host keys of two types as servers have them."""
    sshd = Path(_program("sshd-for-tests", "make services SERVICES=emulators")).resolve()
    (directory / "files").mkdir(parents=True)
    (port,) = services.free_ports(1)
    for name, kind in (("secret", "ed25519"), ("host-ed25519", "ed25519"), ("host-ecdsa", "ecdsa")):
        subprocess.run([sshd.with_name("ssh-keygen"), "-q", "-t", kind, "-N", "", "-f", directory / name], check=True)
    host_keys = (path.read_text() for path in sorted(directory.glob("host-*.pub")))
    (directory / "known_hosts").write_text("".join(f"[localhost]:{port} {key}" for key in host_keys))
    (directory / "sshd_config").write_text(
        f"ListenAddress 127.0.0.1:{port}\nHostKey {directory}/host-ed25519\nHostKey {directory}/host-ecdsa\nPidFile none\n"
        f"AuthorizedKeysFile {directory}/secret.pub\nStrictModes no\nPasswordAuthentication no\nPerSourcePenalties no\n"
        "Subsystem sftp internal-sftp\nForceCommand internal-sftp\n"
    )
    with _serving([sshd, "-D", "-e", "-f", directory / "sshd_config"], directory, port) as process:
        options = ("--secret-file", f"{directory}/secret", "--known-hosts", f"{directory}/known_hosts")
        yield Storage(f"sftp://{getpass.getuser()}@localhost:{port}{directory}/files/prod", options, process)
