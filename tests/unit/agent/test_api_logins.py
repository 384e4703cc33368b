"""Who may request each operation. The list follows "Access" in the manual; it must never be derived from the operations."""

import base64
import threading
from dataclasses import replace

import pytest

from pgctl.agent.api.access import Requester
from pgctl.agent.api.handler import ApiOptions, RequestHandler
from pgctl.config.sections import Credentials, RestSection
from pgctl.model.stored.access_grants import Grant
from pgctl.model.values import json_codec
from tests.unit.agent import snapshots
from tests.unit.agent.all_handlers import HANDLERS
from tests.unit.agent.fakes import PATIENCE, rest_services

OPEN = RestSection()
ACCOUNTS = RestSection(administrator=Credentials("a", "a"), operator=Credentials("o", "o"), reader=Credentials("r", "r"))
ELSEWHERE = "192.0.2.7"


def logged_in(login):
    return ACCOUNTS, Requester(ELSEWHERE, f"Basic {base64.b64encode(login).decode()}")


def with_file(may_operate):
    return ACCOUNTS, Requester(
        ELSEWHERE, grant=json_codec.read_stored(Grant, {"name": "bob"}, may_operate=may_operate, expires=0)
    )


CLIENTS = {
    "nobody": (ACCOUNTS, Requester(ELSEWHERE)),
    "nobody on this host": (ACCOUNTS, Requester("127.0.0.1", is_local=True)),
    "wrong password": logged_in(b"a:o"),
    "reader": logged_in(b"r:r"),
    "operator": logged_in(b"o:o"),
    "administrator": logged_in(b"a:a"),
    "file that reads": with_file(False),
    "file that operates": with_file(True),
    "another host without accounts": (OPEN, Requester(ELSEWHERE)),
    "this host without accounts": (OPEN, Requester("127.0.0.1", is_local=True)),
}
KNOWN = {"administrator", "this host without accounts"}
ADMINISTRATORS = KNOWN | {"another host without accounts"}
OPERATORS = ADMINISTRATORS | {"operator"}
EVERYDAY = OPERATORS | {"file that operates"}
PERMITTED = {
    "POST /join": set(CLIENTS),
    "POST /switchover": EVERYDAY,
    "DELETE /switchover": EVERYDAY,
    "POST /failover": EVERYDAY,
    "POST /restart": EVERYDAY,
    "DELETE /restart": EVERYDAY,
    "DELETE /reinitialize": EVERYDAY,
    "POST /reload": EVERYDAY,
    "POST /pause": EVERYDAY,
    "DELETE /pause": EVERYDAY,
    "POST /reinitialize": EVERYDAY,
    "POST /reinitialize-check": EVERYDAY,
    "POST /drain": EVERYDAY,
    "POST /transactions": EVERYDAY,
    "POST /stop": OPERATORS,
    "POST /forget": OPERATORS,
    "POST /notify": OPERATORS,
    "POST /upgrade-check": OPERATORS,
    "POST /restart-agent": OPERATORS,
    "POST /restart-etcd": OPERATORS,
    "POST /backups": OPERATORS,
    "POST /backup": OPERATORS,
    "POST /backup-check": OPERATORS,
    "POST /prewarm": OPERATORS,
    "POST /reconnect": OPERATORS,
    "POST /failsafe": OPERATORS,
    "POST /citus": OPERATORS,
    "POST /mpp": OPERATORS,
    "POST /sigterm": OPERATORS,
    "POST /config": ADMINISTRATORS,
    "PUT /config": ADMINISTRATORS,
    "PATCH /config": ADMINISTRATORS,
    "POST /rotate": ADMINISTRATORS,
    "POST /upgrade": ADMINISTRATORS,
    "DELETE /upgrade": ADMINISTRATORS,
    "POST /recover": ADMINISTRATORS,
    "POST /backup-repository": ADMINISTRATORS,
    "POST /proxy-check": ADMINISTRATORS,
    "POST /pair": KNOWN,
    "POST /pair-request": KNOWN,
}


@pytest.fixture(scope="module")
def api():
    services = rest_services(snapshots.host())
    yield RequestHandler(ApiOptions.of(OPEN), services, HANDLERS)
    services.wakeup.close()


def is_permitted(api, request, section, requester):
    api.options = ApiOptions.of(section)
    steps = api.refusal(request, requester)
    try:
        while True:
            over = threading.Event()
            next(steps).begin(over.set)
            assert over.wait(PATIENCE)
    except StopIteration as end:
        refusal = end.value
    assert refusal is None or refusal.status in (401, 403)
    return refusal is None


@pytest.mark.parametrize(
    "route", sorted({*PERMITTED, *(f"{each.operation.method} {each.operation.path}" for each in HANDLERS)})
)
def test_each_operation_needs_its_login(api, route):
    request = api.parse(*route.split())
    assert request.handlers, "no operation has this route"
    # Each row is also tried alone, so that none relies on the login of another.
    for known in (HANDLERS, *([handler] for handler in request.handlers)):
        permitted = {
            name for name, client in CLIENTS.items() if is_permitted(api, replace(request, all_handlers=known), *client)
        }
        assert permitted == PERMITTED[route]
