"""`GET /ui` in a real browser, from the REST server itself: it is live, text stays text, and nobody else is asked."""

import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import urlsplit

import pytest

from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.config.sections import Credentials
from pgctl.model.documents import tags
from pgctl.model.event_history.events import Event, EventHistory, WriteDowntime
from pgctl.model.members.member import MemberName
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.rest import operations
from tests.unit.agent import browser, site
from tests.unit.agent.browser import Browser
from tests.unit.agent.fakes import PATIENCE, eventually
from tests.unit.agent.site import LOCAL, Agent

pytestmark = pytest.mark.browser

WITH_ACCOUNTS = replace(
    LOCAL,
    administrator=Credentials("admin", "secret"),
    operator=Credentials("operator", "of orders"),
    reader=Credentials("reader", "of pages"),
)
HEADLINE = "document.querySelector('h1')?.innerText"
TEXT = "document.body?.innerText ?? ''"
DIALOG = "document.querySelector('dialog').innerText"


@pytest.fixture(scope="module")
def page(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    path = browser.program()
    if path is None:
        pytest.skip("needs a browser: make services, or apt-get install chromium")
    with browser.started(path, tmp_path_factory.mktemp("browser")) as started:
        yield started


@pytest.fixture(params=[LOCAL], ids=["open"])
def agent(request: pytest.FixtureRequest) -> Iterator[Agent]:
    made = Agent(request.param)
    site.well(made)
    yield made
    made.stop()


def click(page: Browser, order: str, member: str = "") -> None:
    of_member = f"[data-action={order}][data-member='{member}']"
    page.evaluate(f"""document.querySelector("{of_member if member else f"[data-action={order}]"}").click()""")


def next_order(agent: Agent) -> Command:
    assert eventually(lambda: not agent.orders.empty), "no order came"
    return agent.orders.take()


def test_it_follows_the_cluster_and_says_when_the_agent_is_gone(page: Browser, agent: Agent) -> None:
    page.open(f"http://{agent.address}/ui")
    page.wait_for(HEADLINE, lambda text: text == "Writes: yes")
    icon = page.evaluate("document.querySelector('link').href")
    site.leader_lost(agent)
    page.wait_for(HEADLINE, lambda text: text and text.startswith("Writes: no, since "))
    assert page.evaluate("document.title").startswith("✕ prod: Writes: no, since ")
    assert page.evaluate("document.querySelector('link').href") != icon
    shown = page.evaluate(TEXT)
    assert (
        "b is unreachable" in shown
        and "a or c can take over within" in shown
        and "c lost the leader lock, so b was promoted" in shown
    )
    assert page.errors == []
    agent.server.stop()
    page.wait_for(HEADLINE, lambda text: text == "The agent of a is unreachable")
    assert "Since " in page.evaluate(TEXT)


@pytest.mark.parametrize(
    ("state", "headline", "said"),
    [
        (
            site.store_away,
            "Writes: no, since ",
            ["the server of b is read-only", "a cannot read the DCS", "b\n10.0.0.2:5432"],
        ),
        (
            site.leaderless,
            "Writes: no, since ",
            [
                "b was the last leader. No standby can take over.",
                "a cannot take over, because it is 2 GB behind",
                "--candidate a",
            ],
        ),
        (site.paused, "Writes: yes", ["No standby takes over in maintenance mode.", "pgctl resume prod"]),
        (site.alone, "Writes: yes", ["There is no standby that could take over."]),
        (
            site.lagging,
            "Writes: yes",
            [
                "c cannot take over, because it is 20 GB behind",
                "b has 4 GB left for its data",
                "7\xa0h ago",
                "pgctl restart prod --pending",
                "restart pending",
            ],
        ),
        (site.long_names, "Writes: yes", [site.LONG[0], "4 members joined"]),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_each_state_is_told_and_fits_a_phone(
    page: Browser, agent: Agent, state: Any, headline: str, said: list[str]
) -> None:
    page.call("Emulation.setDeviceMetricsOverride", width=360, height=740, deviceScaleFactor=1, mobile=False)
    state(agent)
    page.open(f"http://{agent.address}/ui")
    page.wait_for(HEADLINE, lambda text: text and text.startswith(headline))
    shown = page.evaluate(TEXT)
    for text in said:
        assert text in shown, shown
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    page.call("Emulation.clearDeviceMetricsOverride")


def test_a_switchover_is_shown_while_it_is_scheduled_and_while_it_runs(page: Browser, agent: Agent) -> None:
    cluster = site.cluster("a", "b", "c", leader="b")
    request = FailoverRequest("b", "c", datetime(2099, 1, 4, 2, tzinfo=UTC))
    agent.sees(cluster._replace(failover_request=request), server=site.own_standby())
    page.open(f"http://{agent.address}/ui")
    shown = page.wait_for(TEXT, lambda text: "A switchover from b to c at 2099-01-04 02:00:00 UTC is scheduled." in text)
    assert "pgctl flush prod switchover" in shown
    agent.sees(cluster._replace(failover_request=request._replace(scheduled_at=None)), server=site.own_standby())
    shown = page.wait_for(TEXT, lambda text: "A switchover from b to c is under way." in text)
    assert "is scheduled" not in shown and "follow it" not in shown and page.errors == []


def test_who_has_a_vote_in_etcd_and_does_not_answer(page: Browser, agent: Agent) -> None:
    agent.state.etcd_members = (EtcdStatus("a", "", version="3.4.23"), EtcdStatus("b", ""), EtcdStatus("c", "", "timed out"))
    page.open(f"http://{agent.address}/ui")
    page.wait_for(HEADLINE, lambda text: text == "Writes: yes")
    shown = page.evaluate(TEXT)
    assert "etcd 3.4.23: 3 members, c is unreachable, no other may fail" in shown
    assert "etcd on c is unreachable" in shown and page.errors == []


def test_whatever_a_name_holds_is_text_and_nobody_else_is_asked(page: Browser, agent: Agent) -> None:
    odd = """<img src="http://192.0.2.1/x" onerror="alert('x')">"""
    cluster = site.cluster("a", "b", "c", leader="b")
    first, leader, last = cluster.members
    last = last._replace(name=MemberName(odd), problems=("</script><script>document.title = 'taken'</script>",))
    more = first._replace(
        name=MemberName("d"), api_url="javascript:alert(1)", tags=tags.read({"zone": "<b>\x1b[31m\u202eeast"})
    )
    event = Event(
        "2026-01-01T00:00:00+00:00", "failover", odd, "b", odd, 3, refused=WriteDowntime(0.5, 2.0), by="<svg onload=x>"
    )
    agent.sees(cluster._replace(members=(first, leader, last, more), event_history=EventHistory((event,), known=True)))
    page.open(f"http://{agent.address}/ui")
    page.wait_for(TEXT, lambda text: f"{odd}: </script>" in text)
    shown = page.evaluate(TEXT)
    for text in (
        odd,
        "</script><script>document.title",
        r"zone: <b>\x1b[31m\u202eeast",
        f"{odd} was promoted",
        "<svg onload=x>",
    ):
        assert text in shown, text
    quoted = odd.replace("'", r"'\''")
    page.evaluate(
        "[...document.querySelectorAll('[data-action=switchover]')].find(each => each.dataset.member[0] === '<').click()"
    )
    page.wait_for(DIALOG, lambda text: f"{odd} will be promoted" in text)
    assert f"pgctl switchover prod --candidate '{quoted}'" in page.evaluate(DIALOG), "a shell takes the name as it is"
    assert (
        page.evaluate("document.querySelectorAll('img, b b, main script, dialog script, [onerror], [onload]').length") == 0
    )
    assert page.evaluate("[...document.links].map(each => each.protocol)") == ["http:", "http:"]
    assert {urlsplit(url).netloc for url in page.requests if not url.startswith("data:")} == {agent.address}
    assert page.errors == []


def test_an_order_shows_what_it_would_do_before_it_is_sent(page: Browser, agent: Agent) -> None:
    site.lagging(agent)
    page.open(f"http://{agent.address}/ui")
    page.wait_for(HEADLINE, lambda text: text == "Writes: yes")
    click(page, "switchover", "c")
    page.wait_for(DIALOG, lambda text: "c is 20 GB behind" in text)
    assert page.evaluate("document.querySelector('#yes')") is None, "there is an objection"
    page.evaluate("document.querySelector('#close').click()")
    click(page, "switchover", "d")
    page.wait_for(DIALOG, lambda text: "d will be promoted" in text and "Writes will pause" in text)
    assert agent.orders.empty
    page.evaluate("document.querySelector('#yes').click()")
    order = next_order(agent)
    assert (order.operation, order.body) == (operations.SWITCHOVER, FailoverRequest("b", "d"))
    order.reply(Reply(200, 'Successfully switched over to "d"'))
    page.wait_for(DIALOG, lambda text: 'Successfully switched over to "d".' in text)


@pytest.mark.parametrize(
    ("order", "method", "path", "said"),
    [
        ("restart", "POST", "/restart", "a will be restarted, and stream again."),
        ("reload", "POST", "/reload", "Sessions continue."),
        ("pause", "POST", "/pause", "no standby takes over"),
        ("resume", "DELETE", "/pause", "at once where that is due"),
    ],
)
def test_each_button_gives_its_order(page: Browser, agent: Agent, order: str, method: str, path: str, said: str) -> None:
    if order == "resume":
        site.paused(agent)
    page.open(f"http://{agent.address}/ui")
    page.wait_for(f"!!document.querySelector('[data-action={order}]')")
    click(page, order, "a" if path in ("/restart", "/reload") else "")
    page.wait_for(DIALOG, lambda text: said in text)
    page.evaluate("document.querySelector('#yes').click()")
    given = next_order(agent)
    assert (given.operation.method, given.operation.path) == (method, path)
    given.reply(Reply(503, "not now"))
    page.wait_for(DIALOG, lambda text: "Refused: Not now." in text)


@pytest.mark.parametrize("agent", [WITH_ACCOUNTS], ids=["with accounts"], indirect=True)
def test_a_reader_gets_the_command_and_an_operator_the_button(page: Browser, agent: Agent) -> None:
    page.open(f"http://reader:of%20pages@{agent.address}/ui")
    page.wait_for(HEADLINE, lambda text: text == "Writes: yes")
    click(page, "restart", "a")
    page.wait_for(DIALOG, lambda text: "pgctl restart prod a" in text and "log in as an operator" in text)
    assert page.evaluate("document.querySelector('#yes')") is None
    page.open(f"http://operator:of%20orders@{agent.address}/login")
    page.wait_for(HEADLINE, lambda text: text == "Writes: yes")
    click(page, "restart", "a")
    page.wait_for("!!document.querySelector('#yes')")


def test_it_works_behind_a_proxy_that_has_a_path_for_each_member(page: Browser, agent: Agent) -> None:
    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            with urllib.request.urlopen(
                f"http://{agent.address}{self.path.removeprefix('/db/a')}", timeout=PATIENCE
            ) as answer:
                self.send_response(answer.status)
                self.send_header("Content-Type", answer.headers["Content-Type"])
                self.end_headers()
                self.wfile.write(answer.read())

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        address = f"http://127.0.0.1:{proxy.server_port}"
        page.open(f"{address}/db/a/ui")
        page.wait_for(HEADLINE, lambda text: text == "Writes: yes")
        assert page.evaluate("[...document.links].map(each => each.href)") == [f"{address}/db/{name}/ui" for name in "bc"]
        page.open("about:blank")
        proxy.shutdown()


def test_a_page_of_another_site_gives_no_orders(page: Browser, agent: Agent) -> None:
    """It needs to see no answer for that, so a browser lets it ask."""
    another = Agent(LOCAL)
    try:
        page.open(f"http://{another.address}/patroni")
        page.wait_for("location.host", lambda host: host == another.address)
        page.evaluate(f"fetch('http://{agent.address}/reload', {{method: 'POST', mode: 'no-cors'}}).then(() => true)")
    finally:
        another.stop()
    assert agent.orders.empty
    assert any("403" in error for error in page.errors), page.errors
