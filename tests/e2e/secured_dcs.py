"""Each kind of DCS as a careful site runs it: with TLS, and a login that may use only the clusters' keys."""

import base64
import json
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from pgctl.primitives.errors import PgctlError
from pgctl.primitives.net import Http, Tls
from pgctl.primitives.units import Seconds
from tests.contract import services, services_consul, services_zookeeper
from tests.contract.certificates import Authority
from tests.contract.services_consul import ACL, MASTER, PATRONI_POLICY, token
from tests.e2e.served import Outside

_USER = "patroni"
_PASSWORD = "secret"
_V3_KEYS = {"permType": "READWRITE", "key": services.text("/service/"), "range_end": services.text("/service0")}
_ETCD_SETUP = {
    "etcd3": (
        ("/v3/auth/user/add", {"name": "root", "password": _PASSWORD}),
        ("/v3/auth/role/add", {"name": "root"}),
        ("/v3/auth/user/grant", {"user": "root", "role": "root"}),
        ("/v3/auth/user/add", {"name": _USER, "password": _PASSWORD}),
        ("/v3/auth/role/add", {"name": _USER}),
        ("/v3/auth/role/grant", {"name": _USER, "perm": _V3_KEYS}),
        ("/v3/auth/user/grant", {"user": _USER, "role": _USER}),
        ("/v3/auth/enable", {}),
    ),
    "etcd": (
        ("/v2/auth/users/root", {"user": "root", "password": _PASSWORD}),
        (f"/v2/auth/roles/{_USER}", {"role": _USER, "permissions": {"kv": {"read": ["/service*"], "write": ["/service*"]}}}),
        (f"/v2/auth/users/{_USER}", {"user": _USER, "password": _PASSWORD, "roles": [_USER]}),
        ("/v2/auth/enable", {}),
        ("/v2/auth/roles/guest", {"role": "guest", "revoke": {"kv": {"read": ["/*"], "write": ["/*"]}}}),
    ),
}


@contextmanager
def secured(directory: Path, kind: str, authority: Authority) -> Iterator[Outside]:
    """Serves a DCS of that kind, which asks its clients for a certificate of the `authority` and for a login."""
    directory.mkdir()
    cert, key = authority.issue("dcs", "/CN=dcs")
    client = authority.client()
    (port,) = services.free_ports(1)
    if kind == "consul":
        tls = {"verify_incoming_https": True, "ca_file": authority.cacert, "cert_file": cert, "key_file": key}
        with services_consul.consul(directory, settings=ACL | tls, token=MASTER, secure=port) as server:
            login = {"token": token(server, PATRONI_POLICY)}
            yield Outside(kind, server, {"url": f"https://127.0.0.1:{port}", "verify": True, **client, **login})
    elif kind == "zookeeper":
        settings = (
            f"secureClientPort={port}",
            "secureClientPortAddress=127.0.0.1",
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
            f"ssl.keyStore.location={authority.joined('dcs')}",
            f"ssl.trustStore.location={authority.cacert}",
            "ssl.hostnameVerification=false",
        )
        login = {"set_acls": {"O=lab": ["ALL"]}}  # the subject of the client's certificate
        with services_zookeeper.ensemble(directory, 1, *settings) as (server,):
            yield Outside(kind, server, {"hosts": [f"127.0.0.1:{port}"], "use_ssl": True, **client, **login})
    else:
        files = ("--cert-file", cert, "--key-file", key, "--trusted-ca-file", authority.cacert, "--client-cert-auth")
        with services.etcd(directory, 1, *files, "--enable-v2=true", "--bcrypt-cost", "4", scheme="https") as (server,):
            _require_login(server.url, kind, client)
            login = {"username": _USER, "password": _PASSWORD}
            yield Outside(kind, server, {"hosts": [f"127.0.0.1:{server.port}"], "protocol": "https", **client, **login})


def _require_login(url: str, kind: str, client: Mapping[str, object]) -> None:
    patience = Seconds(services.PATIENCE)
    as_root = {"authorization": "Basic " + base64.b64encode(f"root:{_PASSWORD}".encode()).decode()}
    method, headers = ("PUT", as_root) if kind == "etcd" else ("POST", {})
    with closing(Http(Tls(**client))) as http:

        def is_ready() -> bool:
            with suppress(PgctlError):
                return http.request("GET", f"{url}/v2/auth/enable", timeout=patience).status == 200
            return False

        services.wait_for(is_ready, what="etcd")
        for path, document in _ETCD_SETUP[kind]:
            answer = http.request(method, url + path, body=json.dumps(document).encode(), headers=headers, timeout=patience)
            assert answer.status < 300, answer.body
