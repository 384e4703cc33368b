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
MEMBERS_POLICY = PATRONI_POLICY + 'node "pgctl-sessions" { policy = "write" } service_prefix "" { policy = "write" }'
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


def ask_as_root(dcs: Outside, method: str, path: str, document: object = None) -> None:
    """Sends one request to an etcd of `secured`, as its administrator."""
    patience = Seconds(services.PATIENCE)
    with closing(Http(Tls(*(str(dcs.options[name]) for name in ("cacert", "cert", "key"))))) as http:
        authorization = "Basic " + base64.b64encode(f"root:{_PASSWORD}".encode()).decode()
        if dcs.kind == "etcd3":
            login = json.dumps({"name": "root", "password": _PASSWORD}).encode()
            session = http.request("POST", f"{dcs.server.url}/v3/auth/authenticate", body=login, timeout=patience)
            authorization = json.loads(session.body)["token"]
        body = None if document is None else json.dumps(document).encode()
        headers = {"authorization": authorization}
        answer = http.request(method, dcs.server.url + path, body=body, headers=headers, timeout=patience)
        assert answer.status < 300, answer.body


def add_login(dcs: Outside, name: str, *, may_write: bool) -> dict[str, str]:
    """Returns the options of another login to an etcd or Consul of `secured`."""
    if dcs.kind == "consul":
        rules = MEMBERS_POLICY if may_write else 'key_prefix "service/" { policy = "read" }'
        return {"token": token(dcs.server, rules)}
    if dcs.kind == "etcd3":
        right = _V3_KEYS | {"permType": "READWRITE" if may_write else "READ"}
        ask_as_root(dcs, "POST", "/v3/auth/role/add", {"name": name})
        ask_as_root(dcs, "POST", "/v3/auth/role/grant", {"name": name, "perm": right})
        ask_as_root(dcs, "POST", "/v3/auth/user/add", {"name": name, "password": _PASSWORD})
        ask_as_root(dcs, "POST", "/v3/auth/user/grant", {"user": name, "role": name})
    else:
        rights = {"read": ["/service*"], "write": ["/service*"] if may_write else []}
        ask_as_root(dcs, "PUT", f"/v2/auth/roles/{name}", {"role": name, "permissions": {"kv": rights}})
        ask_as_root(dcs, "PUT", f"/v2/auth/users/{name}", {"user": name, "password": _PASSWORD, "roles": [name]})
    return {"username": name, "password": _PASSWORD}


def revoke(dcs: Outside, login: Mapping[str, object]) -> None:
    if dcs.kind == "consul":
        accessor = dcs.server.ask("GET", "/v1/acl/token/self", token=login["token"])["AccessorID"]
        dcs.server.ask("DELETE", f"/v1/acl/token/{accessor}")
    elif dcs.kind == "etcd3":
        ask_as_root(dcs, "POST", "/v3/auth/user/delete", {"name": login["username"]})
    else:
        ask_as_root(dcs, "DELETE", f"/v2/auth/users/{login['username']}")
