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
    """Observes which programs a package update has replaced. A request for the member's details also runs it."""

    name = "updates"
    every = 60.0

    def condition(self, view: View) -> object:
        return (view.server.postmaster,)  # the tuple is true without a postmaster too, and changes with each start

    def collect(self, view: View, _trigger: Trigger) -> None:
        postmaster = view.server.postmaster
        is_replaced = postmaster is not None and updates.is_replaced(postmaster.pid)
        proxies = updates.replaced_proxies(self._services.clock.wall()) if view.settings.proxy else None
        self._publish(
            view, MemberReport(installed=updates.installed_version(), new_binaries=is_replaced, replaced_proxies=proxies)
        )


class OwnFile(Collector):
    """Observes whether the agent's own file has changes that no reload has applied. A restart of the server applies none."""

    name = "own file"
    every = 60.0

    def condition(self, view: View) -> object:
        return self._services.own.read().source

    def collect(self, view: View, _trigger: Trigger) -> None:
        self._publish(view, MemberReport(needs_reload=self._services.own.needs_reload()))


class ConfigurationFiles(Collector):
    """Observes manual edits of files that the agent will overwrite, and whether the server could start with its files."""

    name = "next start"
    every = 30.0
    needs_server = True

    def __init__(self, services: SharedServices) -> None:
        super().__init__(services)
        self._unedited_stamp: object = None
        """The files' fingerprint when a search last found no edit. They are searched again only once it differs."""
        self._report = NO_REPORT
        self.needs_recheck = False
        """If true, the next run lets PostgreSQL check the files even if none has changed."""

    def collect(self, view: View, _trigger: Trigger) -> float | None:
        server = self._services.server
        conf = view.memory.conf
        if conf is None:  # no cycle has written the server's configuration yet, or it is to be written again
            return SOON
        stamp = edits.stamp()
        with suppress(ServerError):
            if stamp != self._unedited_stamp:
                self._report = MemberReport(edits=tuple(edits.find(server.configured(), parameters.role_of(conf))))
                # Edits are checked in every run, because new cluster settings can resolve one while the files stay the same.
                self._unedited_stamp = None if self._report.edits else stamp
            self._publish(view, self._report)
        if self._report.edits:  # a check of these files would say nothing, because a start would first overwrite them
            return SOON
        force = self.needs_recheck
        self.needs_recheck = False
        has_new_result = server.watch_files(conf, force=force)  # PostgreSQL checks whether it could start with the files
        if has_new_result:
            self._services.wakeup.set()
        return SOON if view.server.start_error else None
