"""Observes the parameters that change the results of queries, so that each standby can compare its own with the leader's."""

from contextlib import suppress

from pgctl.agent.collectors.collector import Collector, Trigger
from pgctl.agent.shared.services import SharedServices
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import MemberReport
from pgctl.model.settings import result_parameters
from pgctl.postgresql import files
from pgctl.postgresql.config import own_file, paths
from pgctl.primitives.errors import ServerError

_INCLUDES_READ_EVERY = 60.0


class ResultParameters(Collector):
    """Reads the server's files. A session would not do: the agent's own override some of these parameters.

    A value that awaits a reload counts too, because a promotion reloads the files.
    """

    name = "parameters"
    every = 5.0
    needs_server = True

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._in_files: dict[str, str] = {}
        self._read_for: object = None
        """The state of the main files, and the minute, for which `_in_files` was read."""

    def collect(self, view: View, trigger: Trigger) -> None:
        instance = self._services.server.configured()
        main = paths.main(instance)
        auto_conf = instance.data_dir / "postgresql.auto.conf"
        state = (files.stamp((main, auto_conf)), instance.clock.now() // _INCLUDES_READ_EVERY)
        with suppress(ServerError):  # the observation then expires
            if state != self._read_for or trigger is not Trigger.SCHEDULE:
                self._in_files = {line.name: line.value for line in own_file.lines(main)} | own_file.values(auto_conf)
                self._read_for = state
            # A parameter that is set for one role is meant to differ, and follows the role at a promotion.
            by_role = {name.lower() for values in instance.options.role_parameters.values() for name in values}
            self._publish(view, MemberReport(result_parameters=result_parameters.in_effect(self._in_files, by_role)))
