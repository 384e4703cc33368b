"""Gives the agent's threads access to one of the cluster's repositories: its keys here, and its state in the DCS."""

from collections.abc import Callable
from contextlib import suppress
from typing import TypeGuard
from weakref import WeakKeyDictionary

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Tasks
from pgctl.backup import repository
from pgctl.backup.agent.period_end import PeriodEnd
from pgctl.backup.agent.survey import Survey
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.dcs.store import Applied
from pgctl.ha.types.view import ReadView, View
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.server.server_state import Phase
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import OutcomeUnknown, ServerError
from pgctl.primitives.units import Seconds

STORE_WITHIN = Seconds(5.0)
_TRIES = 10
_surveys: WeakKeyDictionary[Tasks, dict[Ordinal, Survey]] = WeakKeyDictionary()
"""The surveys of each agent, keyed by its `Tasks`. All its handles share them, also those made for one request."""


class RepositoryHandle:
    """Stands for the first or the second repository, whether or not the cluster uses it."""

    def __init__(self, services: SharedServices, ordinal: Ordinal) -> None:
        self.services = services
        self.ordinal = ordinal
        self.survey = _surveys.setdefault(services.tasks, {}).setdefault(ordinal, Survey())
        self.period_end = PeriodEnd(ordinal)
        self._digest: tuple[View | None, str] = (None, "")
        """The view during which the digest was read, and the digest. Threads replace the pair as a whole."""

    def view(self) -> View:
        """The view of the last cycle."""
        return self.services.published_state.last_view

    def instance(self) -> Instance:
        return self.services.instance()

    def tool(self, instance: Instance | None = None) -> PgBackRest:
        """Returns pgBackRest, set up for this repository. Raises ServerError if this member lacks the keys."""
        return PgBackRest.of(instance or self.instance(), self.ordinal)

    def key_digest(self) -> str:
        """Returns the digest of the keys that this member has. It is empty without them; the checks report why.

        It is asked for every second, so the file is read only once in a cycle.
        """
        view = self.view()
        cached_view, digest = self._digest
        if cached_view is not view:
            digest = ""
            with suppress(ServerError):
                digest = self.tool(self.services.server.instance).repository.digest
            self._digest = (view, digest)
        return digest

    def location(self, view: View) -> str:
        """Returns the repository's URL or directory; empty if the cluster does not use it."""
        return repository.location_in_use(view.settings, self.ordinal)

    def state(self, view: ReadView) -> RepositoryState:
        return view.cluster.backup.of(self.ordinal)

    def update(self, change: Callable[[RepositoryState], RepositoryState]) -> RepositoryState:
        """Applies `change` to the state in the DCS, and returns the new state. Raises StoreUnreachable, OutcomeUnknown.

        `change` is called again if another member has written meanwhile.
        """
        store = self.services.store
        for _ in range(_TRIES):
            state, revision = store.read_backup(budget=STORE_WITHIN)
            changed = state.changed(self.ordinal, change)
            if changed == state or isinstance(store.write_backup(changed, expect=revision, budget=STORE_WITHIN), Applied):
                return changed.of(self.ordinal)
        raise OutcomeUnknown("other members keep changing the state of the backups")


def is_primary(view: View) -> TypeGuard[ReadView]:
    """Returns whether this member is the leader, and runs as a primary on the cluster's data, unlike during an upgrade."""
    server = view.server
    cluster = view.cluster
    has_cluster_data = cluster is not None and server.system_identifier == cluster.known_identifier
    return has_cluster_data and view.leads and server.phase is Phase.PRIMARY and server.history is not None
