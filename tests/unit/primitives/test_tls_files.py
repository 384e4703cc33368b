"""Certificates that are renewed while a client or a server uses them. The certificates are real, made by openssl."""

import logging
import os
import select
import shutil
import socket
import ssl
import struct
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.agent.api import listener
from pgctl.config.sections import RestSection
from pgctl.primitives.errors import ConfigError, NotSent
from pgctl.primitives.net import Http, Tls
from pgctl.primitives.tls_files import RenewedContext
from pgctl.primitives.units import Seconds
from tests.contract.certificates import Authority

SOON = Seconds(5)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    if shutil.which("openssl") is None:
        pytest.skip("needs the program openssl")
    made = Authority(tmp_path_factory.mktemp("ca"))
    for name in ("server", "old", "new"):
        made.issue(name, f"/CN={name}")
    return made


def write(authority: Authority, name: str, place: Path, parts: tuple[str, ...] = ("crt", "key")) -> None:
    """As certbot and the like do it: into the same file."""
    for part in parts:
        (place / f"tls.{part}").write_text((Path(authority.cacert).parent / f"{name}.{part}").read_text())


def rename(authority: Authority, name: str, place: Path) -> None:
    for part in ("crt", "key"):
        shutil.copy(Path(authority.cacert).parent / f"{name}.{part}", place / f"fresh.{part}")
        (place / f"fresh.{part}").rename(place / f"tls.{part}")


def link(authority: Authority, name: str, place: Path) -> None:
    """As Kubernetes mounts a secret: the files are links through one directory, which is replaced in one step."""
    (place / name).mkdir()
    for part in ("crt", "key"):
        shutil.copy(Path(authority.cacert).parent / f"{name}.{part}", place / name / f"tls.{part}")
        if not (place / f"tls.{part}").is_symlink():
            (place / f"tls.{part}").symlink_to(Path("data", f"tls.{part}"))
    (place / "next").symlink_to(name)
    os.replace(place / "next", place / "data")


@contextmanager
def asking_for_certificates(authority: Authority, *, keep_alive: bool = False) -> Iterator[str]:
    """The URL of a server that answers with the name in the client's certificate."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.cacert)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(*(str(Path(authority.cacert).parent / f"server.{part}") for part in ("crt", "key")))
    answer = "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n" + ("" if keep_alive else "Connection: close\r\n") + "\r\n{}"

    def serve() -> None:
        with suppress(OSError):
            while True:
                plain, _ = waiting.accept()
                with suppress(OSError), context.wrap_socket(plain, server_side=True) as wire:
                    while wire.recv(65536):
                        name = dict(pair for (pair,) in wire.getpeercert()["subject"])["commonName"]
                        wire.sendall(answer.format(len(name), name).encode())
                        if not keep_alive:
                            break

    with socket.create_server(("127.0.0.1", 0)) as waiting:
        serving = threading.Thread(target=serve, daemon=True)
        serving.start()
        yield f"https://127.0.0.1:{waiting.getsockname()[1]}/"
        waiting.shutdown(socket.SHUT_RDWR)
    serving.join(SOON)


def client(authority: Authority, place: Path) -> Http:
    return Http(Tls(authority.cacert, str(place / "tls.crt"), str(place / "tls.key")))


@pytest.mark.parametrize("renew", [write, rename, link])
def test_a_client_shows_its_renewed_certificate(authority: Authority, tmp_path: Path, renew) -> None:
    renew(authority, "old", tmp_path)
    with asking_for_certificates(authority) as url:
        http = client(authority, tmp_path)
        assert http.request("GET", url, timeout=SOON).body == b"old"
        renew(authority, "new", tmp_path)
        assert http.request("GET", url, timeout=SOON).body == b"new"


def test_half_a_renewal_changes_nothing_and_is_said_once(authority: Authority, tmp_path: Path, caplog) -> None:
    write(authority, "old", tmp_path)
    with asking_for_certificates(authority) as url:
        http = client(authority, tmp_path)
        for parts in (("crt",), (), ("crt",)):
            write(authority, "new", tmp_path, parts)
            assert http.request("GET", url, timeout=SOON).body == b"old"
        warnings = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
        assert len(warnings) == 1 and "tls.crt" in warnings[0] and "stay in effect" in warnings[0]
        write(authority, "new", tmp_path, ("key",))
        assert http.request("GET", url, timeout=SOON).body == b"new"


def test_a_connection_that_stands_continues(authority: Authority, tmp_path: Path) -> None:
    write(authority, "old", tmp_path)
    with asking_for_certificates(authority, keep_alive=True) as url:
        http = client(authority, tmp_path)
        assert http.request("GET", url, timeout=SOON).body == b"old"
        write(authority, "new", tmp_path)
        assert http.request("GET", url, timeout=SOON).body == b"old"
        http.close()
        assert http.request("GET", url, timeout=SOON).body == b"new"


def test_a_client_trusts_its_renewed_cas(authority: Authority, tmp_path: Path) -> None:
    write(authority, "old", tmp_path)
    trusted = tmp_path / "ca.pem"
    shutil.copy(Path(authority.cacert).parent / "old.crt", trusted)
    with asking_for_certificates(authority) as url:
        http = Http(Tls(str(trusted), str(tmp_path / "tls.crt"), str(tmp_path / "tls.key")))
        with pytest.raises(NotSent, match="certificate not accepted"):
            http.request("GET", url, timeout=SOON)
        shutil.copy(authority.cacert, trusted)
        assert http.request("GET", url, timeout=SOON).body == b"old"


def test_files_are_read_only_when_they_have_changed(tmp_path: Path) -> None:
    file = tmp_path / "a.pem"
    file.write_text("1")
    read = []

    def load() -> ssl.SSLContext:
        read.append(file.read_text())
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    renewed = RenewedContext(("", str(file)), load)
    assert renewed.current() is renewed.current()
    file.write_text("22")
    assert renewed.current() is renewed.current()
    assert read == ["1", "22"]


def test_files_that_cannot_be_used_at_first_are_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError):
        RenewedContext((str(tmp_path / "absent"),), Tls(cacert=str(tmp_path / "absent")).context)


@pytest.mark.parametrize("named", [True, False], ids=["names the server", "names none"])
def test_the_rest_server_shows_its_renewed_certificate(authority: Authority, tmp_path: Path, named: bool) -> None:
    write(authority, "old", tmp_path)
    section = replace(RestSection(), certfile=str(tmp_path / "tls.crt"), keyfile=str(tmp_path / "tls.key"))
    context = listener.tls_context(section)
    assert context is not None

    def shown() -> str:
        ours, theirs = socket.socketpair()
        trusting = ssl.create_default_context(cafile=authority.cacert)
        trusting.check_hostname = False

        def answer() -> None:
            with context.wrap_socket(theirs, server_side=True) as wire:
                wire.recv(1)

        serving = threading.Thread(target=answer)
        serving.start()
        with trusting.wrap_socket(ours, server_hostname="some.host" if named else None) as wire:
            subject = wire.getpeercert()["subject"]
            wire.sendall(b"x")
            serving.join()
        return str(dict(pair for (pair,) in subject)["commonName"])

    assert shown() == "old"
    write(authority, "new", tmp_path, ("crt",))
    assert shown() == "old"
    write(authority, "new", tmp_path, ("key",))
    assert shown() == "new"


def test_a_broken_connection_does_not_break_the_others_of_its_thread(authority: Authority, tmp_path: Path) -> None:
    """It takes Python 3.13 or later, and OpenSSL 3.5, to get this wrong."""
    write(authority, "old", tmp_path)
    section = replace(RestSection(), certfile=str(tmp_path / "tls.crt"), keyfile=str(tmp_path / "tls.key"))
    with ExitStack() as stack:

        def connect() -> tuple[ssl.SSLSocket, ssl.SSLSocket]:
            ours, theirs = socket.socketpair()
            served = listener.tls_context(section).wrap_socket(ours, server_side=True, do_handshake_on_connect=False)
            greeting = threading.Thread(target=served.do_handshake)
            greeting.start()
            peer = Tls(verify=False).context().wrap_socket(theirs)
            greeting.join()
            return stack.enter_context(served), stack.enter_context(peer)

        (broken, gone), (idle, _) = connect(), connect()
        gone.close()
        with pytest.raises(OSError, match="Broken pipe|EOF"):
            broken.send(b"x")
        idle.setblocking(False)
        with pytest.raises(ssl.SSLWantReadError):
            idle.recv(1)


def test_a_connection_that_is_reset_before_the_handshake_is_closed():
    context = Tls(verify=False).context()
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as plain:
        with server.accept()[0] as accepted:
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        arrival = select.poll()
        arrival.register(plain, select.POLLIN)
        assert arrival.poll(60_000)
        descriptor = plain.fileno()
        with pytest.raises(ConnectionResetError):
            context.wrap_socket(plain)
        assert arrival.poll(0) == [(descriptor, select.POLLNVAL)]
