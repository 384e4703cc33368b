"""These collectors observe the programs and the configuration files on this host."""

from contextlib import suppress

from pgctl.agent.collectors.collector import SOON, Collector, Trigger
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.system import updates
from pgctl.ha.types.view import View
from pgctl.model.reports.member_report import NO_REPORT, MemberReport
from pgctl.postgresql.config import edits, parameters
from pgctl.primitives.errors import ServerError


class Updates(Collector):
    """Observes what a package update has replaced. A request for the member's details runs it too."""

    name = "updates"
    every = 60.0

    def condition(self, view: View) -> object:
        return (view.server.postmaster,)

    def collect(self, view: View, _trigger: Trigger) -> None:
        postmaster = view.server.postmaster
        is_replaced = postmaster is not None and updates.is_replaced(postmaster.pid)
        proxies = updates.replaced_proxies(self._services.clock.wall()) if view.settings.proxy else None
        self._publish(
            view, MemberReport(installed=updates.installed_version(), new_binaries=is_replaced, replaced_proxies=proxies)
        )


class ConfigurationFiles(Collector):
    """Observes changes by hand, which may be overwritten soon, and whether the server could start again."""

    name = "next start"
    every = 30.0
    needs_server = True

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._stamp: object = None
        self._observed = NO_REPORT
        self.are_in_doubt = False
        """The next run has the files tried even if none has changed."""

    def collect(self, view: View, _trigger: Trigger) -> float | None:
        server = self._services.server
        conf = view.memory.conf
        if conf is None:
            return SOON
        stamp = edits.stamp()
        with suppress(ServerError):
            if stamp != self._stamp:
                self._observed = MemberReport(edits=tuple(edits.find(server.configured(), parameters.role_of(conf))))
                self._stamp = None if self._observed.edits else stamp  # an edit may also end by new settings
            self._publish(view, self._observed)
        if self._observed.edits:  # a start would first overwrite those files
            return SOON
        force = self.are_in_doubt
        self.are_in_doubt = False
        if server.watch_files(conf, force=force):
            self._services.wakeup.set()
        return SOON if view.server.start_error else None
