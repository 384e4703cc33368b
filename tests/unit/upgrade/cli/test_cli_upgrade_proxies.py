"""upgrade names the changes to the proxies that clients can notice, and makes them only after a yes."""

import pytest

from pgctl.rest import schema
from pgctl.setup.cli import proxy_members
from pgctl.setup.proxy.standing import Standing
from pgctl.upgrade.cli import proxies
from tests.contract.services import free_ports
from tests.unit.upgrade.cli.installations import RESTARTED, installed

PROXY = {"hosts": {"a": "127.0.0.1", "b": "127.0.0.2", "c": "127.0.0.3"}}
CONSENT = {"read_port_affinity": True}


@pytest.fixture
def patches(prod):
    """One change is pending, one was refused, and one is for a pooler that does not run. The list fills with each patch."""
    prod.put(
        "config", {"proxy": PROXY, "pooler_reset": "pending", "read_port_lag_check": False, "read_port_affinity": "pending"}
    )
    received = []

    def patch(body):
        received.append(body)
        return 200, {}

    def standing(_):
        return 200, Standing(applied=True, behaviours=tuple(*received))._asdict()

    installed(prod)
    for name in "abc":
        prod.agent(name).answers |= {("PATCH", schema.CONFIG): patch, ("POST", "/proxy-check"): standing}
    return received


def test_status_and_a_check_name_what_is_pending(prod, patches):
    assert "changes to the proxies wait for your consent: pgctl upgrade prod" in prod.run("status").stdout
    checked = prod.run("upgrade", "--check")
    assert checked.exit_code == 0 and "read_port_affinity: Port 5001 will" in checked.stdout and patches == []
    assert "will end" not in checked.stdout


@pytest.mark.parametrize(("answers", "expected"), [("y\ny\n", [CONSENT]), ("y\nn\n", []), ("y\nmaybe\n", []), ("y\n", [])])
def test_the_restarts_do_not_depend_on_the_answer_about_the_proxies(prod, patches, answers, expected):
    installed(prod, "b")
    result = prod.run("upgrade", input=answers)
    assert (result.exit_code, patches) == (0, expected), result.output
    assert "The server on b was restarted" in result.stdout
    assert ("stay as they are" in result.stdout) == (not expected)


def test_force_agrees_only_to_what_is_pending(prod, patches):
    result = prod.run("upgrade", "--force")
    assert (result.exit_code, patches) == (0, [CONSENT])
    assert "read_port_affinity: Port 5001 will" in result.stderr and "in effect on a, b and c" in result.stdout


def test_a_failed_restart_leaves_the_proxies_alone(prod, patches):
    installed(prod, "b")
    prod.agent("b").answers[RESTARTED] = (503, "restart failed")
    assert (prod.run("upgrade", "--force").exit_code, patches) == (1, [])


@pytest.mark.usefixtures("patches")
def test_a_host_that_has_not_followed_is_named(prod, monkeypatch):
    monkeypatch.setattr(proxy_members, "_FOLLOW_WITHIN", 0.1)
    prod.agent("b").answers["POST", "/proxy-check"] = (503, "the agent is starting")
    prod.agent("c").answers["POST", "/proxy-check"] = (200, Standing(applied=True)._asdict())
    result = prod.run("upgrade", "--force")
    assert result.exit_code == 1 and "but c did not follow" in result.stderr and "b does not say" in result.stderr


def test_a_pooler_that_does_not_answer_is_not_taken_for_an_unused_one(prod, monkeypatch):
    monkeypatch.setattr(proxies, "POOLER_PORT", free_ports(1)[0])
    prod.put("config", {"proxy": {**PROXY, "pooler": True}})
    installed(prod)
    said = prod.run("upgrade").stdout
    assert "unknown for the pooler of c" in said and "No application" not in said and "Nothing to do" in said
