"""What `pgctl doctor` says of a Consul token before a move from Patroni, and after it."""

import json
from contextlib import closing

import pytest
from click.testing import CliRunner

from pgctl.cli.program import cli
from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.consul.rights import LEADER_HAS_DELAY, TOKEN_LACKS_RIGHT
from pgctl.dcs.store import Applied
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Seconds
from tests.contract import services_consul
from tests.contract.services_consul import ACL, MASTER, PATRONI_POLICY

pytestmark = [pytest.mark.contract, pytest.mark.store("consul")]

SOON = Seconds(30)
TTL = Seconds(600)


def test_doctor_names_the_right_for_as_long_as_it_delays_a_failover(tmp_path):
    with services_consul.deployed(tmp_path, settings=ACL, token=MASTER) as consul:
        of_patroni = services_consul.token(consul, PATRONI_POLICY)
        complete = services_consul.token(consul, PATRONI_POLICY + " ".join(TOKEN_LACKS_RIGHT.remedy.split("`")[1::2]))
        read_only = services_consul.token(consul, 'key_prefix "" { policy = "read" }')

        def opened(token, **options):
            section = StoreSection("consul", {"url": consul.url, "token": token, **options}, "service", "prod", "a")
            return closing(factory.open_store(section, SystemClock()))

        def doctor(token):
            file = tmp_path / "pgctl.yaml"
            file.write_text(json.dumps({"scope": "prod", "consul": {"url": consul.url, "token": token}}))
            findings = json.loads(CliRunner().invoke(cli, ["-c", str(file), "doctor", "--json"]).stdout)
            return [each["problem"] for each in findings if each["check"] == "lock-delay"]

        def lead(token, **options):
            with opened(token, **options) as store:
                store.delete("leader", budget=SOON)
                assert isinstance(store.hold("a", ttl=TTL, budget=SOON), Applied)

        consul.ask("PUT", "/v1/kv/service/prod/initialize", b"1")
        consul.ask("PUT", "/v1/kv/service/prod/config", json.dumps({"ttl": TTL}).encode())
        assert [doctor(token) for token in (of_patroni, complete, read_only)] == [[TOKEN_LACKS_RIGHT.problem], [], []]
        assert not consul.ask("GET", "/v1/catalog/node/pgctl-sessions")
        with opened(read_only) as store:
            assert store.failover_delay(TTL, has_members_login=True, budget=SOON) == TOKEN_LACKS_RIGHT

        lead(of_patroni)
        assert doctor(complete) == [LEADER_HAS_DELAY.problem]
        lead(complete, checks=["serfHealth"])
        assert doctor(complete) == []

        lead(complete)  # which registers the node, so that Patroni's rights are enough
        sessions = consul.ask("GET", "/v1/session/list")
        assert doctor(complete) == doctor(of_patroni) == []
        assert consul.ask("GET", "/v1/session/list") == sessions
