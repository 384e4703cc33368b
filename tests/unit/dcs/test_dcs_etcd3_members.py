"""How the members of etcd are learnt, against answers as etcd 3.5.30 gives them: without a valid token there is no list."""

import json

import pytest

from pgctl.dcs.etcd3.client import Etcd3Client
from pgctl.dcs.etcd_options import EtcdOptions
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import NotSent
from pgctl.primitives.net import Response
from pgctl.primitives.units import Seconds

A, B, LEARNER = "http://a:2379", "http://b:2379", "http://l:2379"
SOON = Seconds(1)
REFUSED = {"code": 16, "message": "etcdserver: invalid auth token"}


class Watching:
    """A watch that is refused: its one message names the cluster all the same."""

    status = 200

    def __init__(self, cluster):
        reason = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        document = {"header": {"cluster_id": cluster}, "created": True, "canceled": True, "cancel_reason": reason}
        self._line = json.dumps({"result": document}).encode()

    def lines(self, timeout):
        yield self._line

    def close(self):
        pass


class Server:
    """Every member's HTTP at once; `tokens` are those that count, each at one member alone."""

    def __init__(self, clusters):
        self.clusters, self.tokens, self.told = clusters, {}, []

    def authenticate(self, base, timeout):
        url = base.removesuffix("/v3")
        self.told.append(url)
        self.tokens[url] = f"token of {url}"
        return self.tokens[url]

    def request(self, method, target, *, timeout, body=None, headers=None):
        url = target[: len(A)]
        if target.endswith("/version"):
            return Response(200, {}, b"{}")
        if (headers or {}).get("authorization") != self.tokens.get(url, "none"):
            return Response(401, {}, json.dumps(REFUSED).encode())
        members = [{"clientURLs": [A]}, {"clientURLs": [B]}, {"clientURLs": [LEARNER], "isLearner": True}]
        return Response(200, {}, json.dumps({"header": {"cluster_id": self.clusters[url]}, "members": members}).encode())

    def stream(self, method, target, *, timeout, body=None, headers=None):
        return Watching(self.clusters[target[: len(A)]])

    def close(self):
        pass


def knowing(server, token):
    """A client that asks this server, with the token that it has."""
    client = Etcd3Client(EtcdOptions((A,), learn_members=True, username="u"), SystemClock())
    client._http, client._authenticate, client._token = server, server.authenticate, token
    return client


def test_a_token_that_has_ended_is_replaced_and_learners_are_left_out():
    server = Server({A: "1", B: "1"})
    client = knowing(server, "an old one")
    client._learn_members(A, f"{A}/v3", SOON)
    assert client._endpoints.urls == (A, B) and server.told == [A]
    client._token = server.tokens[A]
    client._learn_members(B, f"{B}/v3", SOON)
    assert client._endpoints.urls == (A, B) and server.told == [A, B]


@pytest.mark.parametrize(("version", "said"), [("not_decided", "is starting"), ("3.2.0", "no etcd of version 3.3")])
def test_an_etcd_that_starts_is_not_called_too_old(version, said):
    server = Server({})
    server.request = lambda *_, timeout: Response(200, {}, json.dumps({"etcdcluster": version}).encode())
    with pytest.raises(NotSent, match=said):
        knowing(server, "")._inspect_endpoint(A, SOON)


def test_a_stranger_gets_no_password():
    server = Server({A: "1", B: "2"})
    client = knowing(server, "")
    client._learn_members(A, f"{A}/v3", SOON)
    with pytest.raises(NotSent, match="not known to be of the same etcd cluster"):
        client._learn_members(B, f"{B}/v3", SOON)
    assert server.told == [A]


def test_a_reload_keeps_the_learnt_members_unless_the_addresses_change():
    """The configured member may have been replaced long ago."""
    server = Server({A: "1", B: "1"})
    client = knowing(server, "")
    client._learn_members(A, f"{A}/v3", SOON)
    client.log_in_with(EtcdOptions((A,), learn_members=True, username="u", password="new"))
    assert client._endpoints.urls == (A, B)
    client._http = server
    client._learn_members(B, f"{B}/v3", SOON)
    client.log_in_with(EtcdOptions((LEARNER,), learn_members=True, username="u"))
    assert client._endpoints.urls == (LEARNER,)
