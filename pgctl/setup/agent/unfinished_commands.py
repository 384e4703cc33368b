"""This collector observes which commands have left their work half done on the agent's host."""

from pgctl.agent.collectors.collector import SOON, Collector, Trigger
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import MemberReport
from pgctl.setup import unfinished
from pgctl.setup.certificates import admission


class UnfinishedCommands(Collector):
    """Publishes those commands, each with the seconds since it was first seen. Each step of a rotation also runs it."""

    name = "unfinished commands"
    every = 60.0
    delay = 0.0

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._first_seen: dict[str, float] = {}

    def condition(self, view: View) -> object:
        return _has_data(view), self._services.own.read().bootstrap  # each changes in the course of a restore

    def collect(self, view: View, _trigger: Trigger) -> float | None:
        now = self._services.clock.now()
        commands = unfinished.read_commands(admission.layout_of(self._services.own.read()), has_data=_has_data(view))
        self._first_seen = {command: self._first_seen.get(command, now) for command in commands}
        ages = {command: round(now - seen_at) for command, seen_at in self._first_seen.items()}
        self._publish(view, MemberReport(unfinished_commands=ages))
        return SOON if ages else None


def _has_data(view: View) -> bool:
    return view.last_read is not None and bool(view.last_read.known_identifier)
