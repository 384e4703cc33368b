"""Requests through a web proxy."""

import socket
import threading
from contextlib import closing, suppress

import pytest

from pgctl.primitives import net
from pgctl.primitives.errors import ConfigError, NotSent


@pytest.mark.parametrize(
    ("url", "proxy"),
    [
        ("https://hooks.example/x", "s:1"),
        ("http://hooks.example/x", "p:1"),
        ("https://chat.corp.example/x", ""),
        ("https://notcorp.example/x", "s:1"),
        ("http://127.0.0.1:8/x", ""),
    ],
)
def test_the_environment_names_the_proxy(url, proxy):
    assert net.web_proxy(url, {"HTTPS_PROXY": "s:1", "http_proxy": "p:1", "no_proxy": "a, .corp.example"}) == proxy


@pytest.mark.parametrize(
    ("scheme", "line"), [("http", b"GET http://hooks.invalid:80/x "), ("https", b"CONNECT hooks.invalid:443 ")]
)
def test_the_proxy_gets_the_request_and_the_login(scheme, line):
    heard = []

    def refuse():
        with listening.accept()[0] as client, client.makefile("rb") as lines:
            heard.extend(iter(lambda: lines.readline().strip(), b""))
            client.sendall(b"HTTP/1.1 403 No\r\ncontent-length: 0\r\n\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=refuse, daemon=True)
        thread.start()
        with closing(net.Http(proxy=f"joe:p%40ss@127.0.0.1:{listening.getsockname()[1]}")) as http, suppress(NotSent):
            assert http.request("GET", f"{scheme}://hooks.invalid/x", timeout=20).status == 403
        thread.join(20)
    assert heard[0].startswith(line) and any(each.endswith(b"Basic am9lOnBAc3M=") for each in heard)


def test_an_unusable_proxy_is_not_quoted():
    with pytest.raises(ConfigError) as refused:
        net.Http(proxy="socks5://joe:s3cr3t@proxy.invalid")
    assert "s3cr3t" not in refused.value.with_hint
