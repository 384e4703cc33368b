"""`setup` uses no other server and no other cluster than it was asked to."""

import io

import pytest

from pgctl.config.layout import Layout
from pgctl.primitives.errors import UsageError
from pgctl.setup.cli import first_host
from pgctl.setup.files.configuration import Member
from pgctl.setup.planning import obstacles, plan
from pgctl.setup.system.facts import Host, Server

MEMBER = Member("prod", "db1", "192.0.2.1", 5432, "/data", "/bin")
ADOPTED = MEMBER._replace(superuser=plan.SUPERUSER_OF_ADOPTED)


def test_no_adoption_is_offered_if_the_data_come_from_elsewhere(monkeypatch, tmp_path):
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    server = Server("/old", 5432, "/bin", "postgresql.service", is_running=True, has_user_data=True)
    here = Host("db1", ("192.0.2.1",), {"/bin": 15}, (server,))
    wanted = first_host.MemberOptions("prod", None, None, 5432, str(tmp_path), False, None)
    with pytest.raises(UsageError, match="an answer is needed"):
        first_host.choose(here, wanted, ask=True, may_adopt=True)
    _, here, needs = first_host.choose(here, wanted, ask=True, may_adopt=False)
    advice = " ".join(each.advice for each in obstacles.find(here, needs, Layout()))
    assert "--port" in advice and "--adopt" not in advice


@pytest.mark.parametrize(
    ("member", "given"), [(MEMBER, {"scope": "test"}), (MEMBER, {"adopt": True}), (ADOPTED, {"adopt": True, "port": 5433})]
)
def test_a_later_run_for_something_else_is_refused(member, given):
    with pytest.raises(UsageError, match="this host"):
        first_host.require_same_member(member, given)


def test_the_same_command_may_be_repeated():
    first_host.require_same_member(MEMBER, {})
    first_host.require_same_member(ADOPTED, {"scope": "prod", "adopt": True, "port": 5432})
