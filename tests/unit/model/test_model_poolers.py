"""How a pooler is written in `postgresql.poolers`."""

import pytest

from pgctl.model.settings import poolers, postgresql_section
from pgctl.model.settings.poolers import Pooler


@pytest.mark.parametrize(("text", "pooler", "shown"), [
    ("192.0.2.20:6432/app", Pooler("192.0.2.20", 6432, "app"), "192.0.2.20:6432/app"),
    ("pool.example.org", Pooler("pool.example.org", 6432, ""), "pool.example.org:6432"),
    ("[fd00::1]:7000/a b/c", Pooler("fd00::1", 7000, "a b/c"), "[fd00::1]:7000/a b/c"),
])  # fmt: skip
def test_one_is_a_host_a_port_and_a_database(text, pooler, shown):
    assert (poolers.read(text), str(pooler), poolers.error(text)) == (pooler, shown, None)


@pytest.mark.parametrize(
    "text", ["", "/run/postgresql", "host:port/app", "a,b:6432/app", "192.0.2.20:6432/", 6432, {"host": "a"}]
)
def test_whoever_writes_anything_else_is_told(text):
    assert poolers.read(text) is None
    ((key, wrong),) = postgresql_section.errors({"poolers": [text]}, local=False)
    assert key == "poolers" and "write host:port/database" in wrong
