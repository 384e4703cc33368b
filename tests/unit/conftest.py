"""Fixtures of all unit tests."""

import pytest

from pgctl.rest.client import MemberClient


@pytest.fixture(autouse=True)
def listening_servers(monkeypatch):
    """The members whose servers accept connections, among those with invented addresses, to which nothing may connect."""
    names = set()
    really_listens = MemberClient.listens

    def listens(client, url, patience):
        if "//127." in url:
            return really_listens(client, url, patience)
        return any(f"//{name}." in url for name in names)

    monkeypatch.setattr(MemberClient, "listens", listens)
    return names
