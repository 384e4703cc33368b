"""Runs the real commands that describe the cluster, and the page and an alert, and returns what each has said."""

import io
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import redirect_stderr, redirect_stdout
from typing import Any
from unittest.mock import patch

import click

from pgctl.agent.notifier import Notifier
from pgctl.cli.commands.inspect.list import list_
from pgctl.cli.commands.inspect.may_reboot import may_reboot
from pgctl.cli.commands.inspect.status import status
from pgctl.cli.context import CommandContext
from pgctl.cli.output.formats import CommandOutput, Format
from pgctl.config.layout import Layout
from pgctl.config.sections import CtlConfiguration, CtlSection, StoreSection
from pgctl.dcs.store import Store
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.rest import schema
from pgctl.setup.cli import etcd_hosts
from pgctl.verdict import alerts
from tests.sim import still_world
from tests.sim.network import OPERATOR
from tests.sim.record_statements import (
    ALERT,
    CHECK,
    CHECK_ALL,
    LIST,
    LIST_ALL,
    LIST_FOR_PEOPLE,
    MAY_REBOOT,
    PAGE,
    STATUS,
    Row,
    Said,
)
from tests.sim.still_world import StillWorld

SCOPE = "sim"
_HEADLINE = rf"(?m)^{SCOPE}: (healthy|degraded|down|unknown)\."
_LIST = {"clusters": (), "everything": False, "interval": None, "extended": False, "timestamp": False, "check": False}


def run_all(still: StillWorld) -> Iterator[Said]:
    place = still.place
    yield _list(still, LIST)
    yield _list(still, LIST_FOR_PEOPLE)
    yield _list(still, CHECK)
    yield _list_all(still, LIST_ALL)
    yield _list_all(still, CHECK_ALL)
    yield run_status(still)
    if not place.has_access_file:
        yield _may_reboot(still)
    node = still.world.nodes[place.host]
    reads_the_same_keys = not place.patroni_members and not place.is_busy
    if node.listens and not node.frozen and reads_the_same_keys:
        yield from _of_agent(still, node)


class _Context(CommandContext):
    """It keeps the value that JSON would show, and draws no table."""

    def __init__(self, still: StillWorld) -> None:
        super().__init__()
        self.clock = still.world.clock
        self.client = still.client(OPERATOR, self.clock)
        self.value: Any = None
        self._still = still
        self._configuration = _configuration(still)

    def _open_store(self, scope: str) -> Store:
        if self._still.place.has_access_file:
            return super()._open_store(scope)
        return self._still.store("" if scope else f"{SCOPE}/")

    def print_output(self, output: CommandOutput) -> ExitCode:
        self.value = output.value
        self.warn(*output.warnings)
        return output.code


def _configuration(still: StillWorld) -> CtlConfiguration:
    host = still.place.host
    urls = tuple(f"http://{name}:8008/patroni" for name in dict.fromkeys((host, *still.world.nodes)))
    if still.place.has_access_file:
        return CtlConfiguration(SCOPE, None, CtlSection(agents=urls), "access.yaml")
    options = {"cacert": Layout().ca_certificate} if still.world.voters else {}
    return CtlConfiguration(SCOPE, StoreSection("etcd3", options), source="agent.yaml", api_url=urls[0])


def _run(still: StillWorld, name: str, command: click.Command, **parameters: object) -> tuple[Said, Any]:
    """Returns the exit code and the messages of a command, and its value."""
    context = _Context(still)
    context.output_format = Format.PRETTY if name == LIST_FOR_PEOPLE else Format.JSON
    output = io.StringIO()
    output.isatty = lambda: name == LIST_FOR_PEOPLE
    still.answered.clear()
    etcd = patch.multiple(etcd_hosts, read=lambda *_: still_world.poll_etcd(still.world).members, learners=lambda *_: {})
    with redirect_stdout(output), redirect_stderr(output), etcd:
        try:
            code = command.callback.__wrapped__(context, **parameters)
        except PgctlError as error:
            code = error.exit_code
    text = re.sub(r"\n {4,}", " ", output.getvalue())  # as it was before a terminal wrapped it
    said = Said(name, int(code), level=_find(_HEADLINE, text), text=text, answered=frozenset(still.answered))
    return said._replace(has_read_dcs=code != ExitCode.DCS_UNREACHABLE), context.value


def _find(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    return found[1] if found else ""


def _with_problems(said: Said, problems: list[str]) -> Said:
    return said._replace(problems=tuple(problems), text="\n".join((said.text, *problems)))


def _list(still: StillWorld, name: str) -> Said:
    said, members = _run(still, name, list_, **_LIST | {"check": name == CHECK})
    if not members:
        return said
    rows = (
        Row(each["Member"], each["Role"], each.get("State", ""), each.get("replay_lag_bytes"), each.get("TL"))
        for each in members
    )
    return _with_problems(said._replace(rows=tuple(rows)), [] if name == LIST_FOR_PEOPLE else members[0]["problems"])


def _list_all(still: StillWorld, name: str) -> Said:
    said, clusters = _run(still, name, list_, **_LIST | {"check": name == CHECK_ALL, "everything": True})
    return _with_problems(said, clusters[0]["problems"]) if clusters else said


def run_status(still: StillWorld) -> Said:
    said, value = _run(still, STATUS, status, cluster=None, nagios=False, interval=None)
    if value is None:
        return said
    rows = (Row(each["name"], each["role"], each["state"], each["lag_bytes"]) for each in value["members"])
    return _with_verdict(said._replace(rows=tuple(rows)), value)


def _with_verdict(said: Said, verdict: Mapping[str, Any]) -> Said:
    failover = verdict["failover"]
    findings = (f"{each['problem']}: {each['remedy']}" for each in verdict["findings"])
    lines = (f"{label}: {text}" for label, text in verdict["lines"].items())
    return said._replace(
        level=str(verdict["level"]),
        failover=failover["text"],
        candidates=tuple(failover["candidates"]),
        lossless=failover["lossless"],
        problems=tuple(each["problem"] for each in verdict["findings"] if each["impact"] != "advice"),
        text="\n".join((said.text, verdict["summary"], failover["text"], *lines, *findings)),
    )


def _may_reboot(still: StillWorld) -> Said:
    said, value = _run(still, MAY_REBOOT, may_reboot, cluster=None, member_argument=None, member=still.place.host)
    return _with_problems(said, value["reasons"]) if value else said


def _of_agent(still: StillWorld, node: Any) -> Iterator[Said]:
    """Yields the page of that agent, and the alert that it would send if one were due."""
    still.answered = {node.name}
    page = json.loads(still.get(node, schema.OVERVIEW).text)
    source = Said(
        PAGE,
        answered=frozenset(still.answered),
        has_read_dcs=page["store_read"],
        partitioned=still.partitioned_from(node.name),
    )
    rows = tuple(map(_row_of_page, page.get("members", ())))
    problems = "\n".join(each["problem"] for each in page.get("problems", ()))
    yield _with_verdict(source._replace(rows=rows, text=problems), page["verdict"])

    notifier = Notifier(still.services(node))
    text = alerts.sample_alert(node.name, notifier._read_for_alert(notifier._poller)).text
    yield source._replace(command=ALERT, level=_find(_HEADLINE, text), failover=_find("Failover: (.*)", text), text=text)


def _row_of_page(member: Mapping[str, Any]) -> Row:
    role = member.get("role", "").replace("_", " ").title()
    lag = member.get("replay_lag")
    return Row(member["name"], role, member["state"], lag if isinstance(lag, int) else None, member.get("timeline"))
