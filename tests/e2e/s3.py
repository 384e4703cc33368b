"""An S3 server with TLS on the loopback. Its objects are plain files."""

import socket
import subprocess
import time
from contextlib import contextmanager, suppress

from tests.contract import services

KEY, SECRET = "the-key-id", "the-secret-of-the-key"


class S3:
    def __init__(self, directory, port, process):
        self.directory, self.port, self.process = directory, port, process
        self.bucket = directory / "objects/backups"
        self.secret = directory / "secret"
        self.secret.write_text(f"{SECRET}\n")

    @property
    def options(self):
        """For `pgctl backup enable`."""
        place = ("--endpoint", f"localhost:{self.port}", "--ca-file", str(self.directory / "s3.crt"))
        return (*place, "--key-id", KEY, "--secret-file", str(self.secret))


@contextmanager
def serving(directory):
    (directory / "objects/backups").mkdir(parents=True)
    certificate = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost"
    subprocess.run(
        [*certificate.split(), "-keyout", "s3.key", "-out", "s3.crt"], cwd=directory, check=True, capture_output=True
    )
    (port,) = services.free_ports(1)
    words = f"rclone serve s3 --config= --addr 127.0.0.1:{port} --cert s3.crt --key s3.key --auth-key {KEY},{SECRET} objects"
    with (
        open(directory / "log", "wb") as log,
        subprocess.Popen(words.split(), cwd=directory, stdout=log, stderr=log) as process,
    ):
        try:
            deadline = time.monotonic() + 120
            while not _listens(port):
                assert process.poll() is None and time.monotonic() < deadline, (directory / "log").read_text()
                time.sleep(0.05)
            yield S3(directory, port, process)
        finally:
            process.kill()


def _listens(port):
    with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
        return True
    return False
