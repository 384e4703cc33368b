"""A login that is wrong or lacks a right is reported as that, and never as an outage or as somebody else's change."""

import json
from contextlib import closing

import pytest
from click.testing import CliRunner

from pgctl.cli.program import cli
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract.certificates import Authority
from tests.e2e import secured_dcs

pytestmark = pytest.mark.contract

SOON = Seconds(60)
KINDS = [pytest.param(kind, marks=pytest.mark.store(kind)) for kind in ("etcd3", "etcd", "consul", "zookeeper")]


@pytest.mark.parametrize("kind", KINDS)
def test_a_missing_right_is_named(kind, tmp_path):
    authority = Authority(tmp_path / "ca")
    with secured_dcs.secured(tmp_path / "dcs", kind, authority) as dcs:

        def opened(login):
            return closing(
                factory.open_store(StoreSection(kind, {**dcs.options, **login}, "service", "prod"), SystemClock())
            )

        def run(login, *words):
            file = tmp_path / "pgctl.yaml"
            file.write_text(json.dumps({"scope": "prod", kind: {**dcs.options, **login}}))
            return CliRunner().invoke(cli, ["-c", str(file), "--timeout", "60", *words])

        with opened({}) as store:
            store.put("config", '{"ttl": 30}', budget=SOON)
            store.put("members/a", "{}", budget=SOON)
            before = store.snapshot(budget=SOON).items

        if kind == "zookeeper":
            stranger = dict(zip(("cert", "key"), authority.issue("stranger", "/CN=stranger"), strict=True))
        else:
            stranger = {"token" if kind == "consul" else "password": "wrong"}
        for command in ("status", "doctor"):
            result = run(stranger, command)
            assert result.exit_code == 4 and "The DCS denies access." in result.output and f"Check {kind}." in result.output
            assert "does not answer" not in result.output and "No standby can be promoted" not in result.output
        if kind == "zookeeper":
            return  # its rights are a node's, and the same for reading and writing

        reader = secured_dcs.add_login(dcs, "reader", may_write=False)
        result = run(reader, "edit-config", "--force", "-s", "ttl=40")
        assert result.exit_code == 4 and "refused the request" in result.stderr and f"{kind}." in result.stderr
        with opened(reader) as store, pytest.raises(StoreUnreachable) as refusal:
            store.check_members_rights("a", budget=SOON)
        assert refusal.value.is_denial
        with opened(reader) as store, pytest.raises(StoreUnreachable, match="refused"):
            store.try_write(budget=SOON)
        with opened({}) as store:
            store.check_members_rights("a", budget=SOON)
            assert store.snapshot(budget=SOON).items == before
