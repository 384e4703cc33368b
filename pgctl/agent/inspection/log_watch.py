"""Keeps what the server and the agent's jobs have said about a trouble, for as long as that trouble lasts."""

from contextlib import suppress

from pgctl.ha.retries import Retries
from pgctl.ha.types.jobs import Owns
from pgctl.ha.types.view import View
from pgctl.model import quotes
from pgctl.model.diagnosis import Page
from pgctl.model.quotes import Quote, Subject
from pgctl.model.server import Phase
from pgctl.postgresql.config import files as config_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.messages import complaints, entries, language
from pgctl.postgresql.messages.complaints import Tally
from pgctl.postgresql.messages.entries import Parser
from pgctl.postgresql.messages.tail import Tail
from pgctl.postgresql.server import Server
from pgctl.primitives.errors import ServerError

CRASHES_COUNT_FOR = 300.0
"""Seconds after which a crash is forgotten, unless there has been another one."""
_SLACK = 10.0
"""Seconds beyond `loop_wait` by which a message may come before the view that shows its trouble."""
_SETTINGS_GOOD_FOR = 60.0
_MOST_SUSPECTS = 10


class LogWatch:
    """One thread at a time may use it."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._tail = Tail()
        self._tally = Tally()
        self._job = Quote()
        self.suspect_pages: list[Page] = []
        """The pages that the server has complained of, until they are taken."""
        self._has_own_log = False
        """False until the files have been read once with the present data directory. What they hold then is old."""
        self._parser: Parser | None = None
        self._parser_made_at = 0.0

    def poll(self, view: View) -> tuple[Quote, ...]:
        """Reads what is new in the log, and returns the messages that explain the member's present troubles."""
        instance, server = self._server.instance, view.server
        now = instance.clock.wall()
        troubles = {
            Subject.SERVER: server.phase is not Phase.PRIMARY and server.replication_state != "streaming",
            Subject.ARCHIVE: bool(server.archive_failure),
        }
        if any(troubles.values()) or not self._has_own_log:  # the format of the log may have changed with the trouble
            self._parser = None
        if view.running is not None and view.running.owns is Owns.DATA:  # a clone or a rewind brings another server's log
            self._has_own_log = False
            self._tally = Tally()
        else:
            self._read_log(instance, now)
        for subject, is_troubled in troubles.items():
            if not is_troubled:
                self._tally.forget(subject, before=now - view.settings.loop_wait - _SLACK)
        self._tally.forget(Subject.CRASH, before=now - CRASHES_COUNT_FOR)
        subjects = (*(subject for subject, is_troubled in troubles.items() if is_troubled), Subject.CRASH)
        of_log = (quote for subject in subjects for quote in self._tally.latest(subject))
        return (*self._of_job(view.recall(Retries), instance, now), *of_log)

    def take_suspect_pages(self) -> list[Page]:
        pages = self.suspect_pages
        self.suspect_pages = []
        return pages

    def _read_log(self, instance: Instance, now: float) -> None:
        text = self._tail.read(instance)
        if any(text):
            with suppress(ServerError):  # the cycles report a data directory that cannot be read
                parser = self._current_parser(now)
                logged = text.entries(parser)
                for quote in complaints.pick(logged, parser.language, passwords(instance)):
                    if self._has_own_log or quote.subject != Subject.CRASH:
                        self._tally.add(quote, now)
                pages = (*self.suspect_pages, *complaints.suspect_pages(logged, parser.language))
                self.suspect_pages = list(dict.fromkeys(pages))[:_MOST_SUSPECTS]
        self._has_own_log = True

    def _current_parser(self, now: float) -> Parser:
        """Raises ServerError."""
        if self._parser is None or abs(now - self._parser_made_at) > _SETTINGS_GOOD_FOR:
            instance = self._server.configured()
            parameters = config_files.read_parameters(instance)
            spoken = language.of_server(instance, str(parameters.get("lc_messages", "")))
            self._parser = Parser(str(parameters.get("log_line_prefix", entries.DEFAULT_PREFIX)), spoken)
            self._parser_made_at = now
        return self._parser

    def _of_job(self, retries: Retries, instance: Instance, now: float) -> tuple[Quote, ...]:
        known = self._job
        if not retries.last_failure:
            self._job = Quote()
            return ()
        times = max(1, retries.not_begun or retries.start_failures)
        quote = quotes.of_failure(retries.last_failure, passwords(instance))
        is_news = (quote.message, times) != (known.message, known.times)
        self._job = quote._replace(first=known.first or now, last=now if is_news else known.last, times=times)
        return (self._job,)


def passwords(instance: Instance) -> tuple[str, ...]:
    """Returns the passwords of the agent's roles. One that is also the name of a role is no secret to keep out of a text."""
    section = instance.section
    roles = (section.superuser, section.replication, section.rewind, section.pooler)
    names = {role.username for role in roles}
    return tuple(each for role in roles for each in (role.password, role.previous_password) if each and each not in names)
