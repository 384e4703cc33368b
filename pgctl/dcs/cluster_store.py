"""Reads a cluster from any DCS, and writes its documents.

A write returns or raises as `store` describes, and is never repeated here. Where two writers could race, the write is a
compare-and-set: `expect` is the revision that the caller has read, and the write is rejected if the key has changed since.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple, TypeVar

from pgctl.config.sections import StoreSection
from pgctl.dcs import keys, namespace
from pgctl.dcs.client_errors import Refusal
from pgctl.dcs.store import ABSENT, NO_GUARD, Applied, Item, Listener, Snapshot, Store, WriteResult
from pgctl.model.documents import cluster_documents
from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import Event, EventHistory, EventKind
from pgctl.model.features import backups
from pgctl.model.features.backups import BackupState
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import Member
from pgctl.model.reports.dcs_servers import DcsServers
from pgctl.model.settings import config_owners, settings_document
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import access_grants, drains, join_tokens, membership, settings_events
from pgctl.model.stored.access_grants import Grant
from pgctl.model.stored.cluster import Cluster, Leader, Revision, Status
from pgctl.model.stored.drains import Drain
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.join_tokens import JoinToken
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import json_values
from pgctl.model.wal.history import History, TimelineClaim
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Instant, Seconds, show_bytes

_RETRY_PAUSE = Seconds(0.05)

T = TypeVar("T")


class _ParsedConfig(NamedTuple):
    """This is what follows from the text of `/config`, and from the values that the leader uses in place of invalid ones."""

    source: tuple[str | None, Mapping[str, object]]
    document: Mapping[str, object] | None
    settings: Settings
    substitutes: Mapping[str, object]
    notes: tuple[str, ...]


class ClusterStore:
    """One cluster in one DCS. If `/config` is unreadable, the last readable settings stay in effect.

    `settings` apply until `/config` exists, as in a new cluster. `author` returns the name that the event history records
    for a change made through this object.
    """

    def __init__(self, store: Store, scope: str, settings: Settings | None = None, author: Callable[[], str] = str) -> None:
        self._author = author
        self._store = store
        self.scope = scope
        self._settings = settings
        self._has_own_settings = settings is not None
        self._last_parsed: tuple[object, Cluster] | None = None
        """The input and the result of the last parsing. The keys of an idle cluster do not change, so it is often reused."""
        self._last_config: _ParsedConfig | None = None
        self.revision = Revision(0)
        """Where a watch may continue after the last reading."""
        self.renews_cheaply_after_read = store.renews_cheaply_after_read
        self.notes: tuple[str, ...] = ()
        """One sentence for each error that the last reading found in the settings or another document."""

    def read(self, *, budget: Seconds, event_history: bool = True) -> Cluster:
        """Reads the cluster at one instant. A malformed document is read as far as possible, and is not an error.

        It also updates `revision` and `notes`. If the DCS may have raised an alarm, a second, short request fetches that.
        With `event_history` False the event history, the longest document, is omitted unless a member is silent.
        Raises StoreUnreachable.
        """
        cluster = self.parse_snapshot(self._store.snapshot(budget=budget), event_history=event_history)
        return self.with_alarms(cluster, budget=Seconds(budget / 4)) if self._store.may_have_alarms else cluster

    def parse_snapshot(self, snapshot: Snapshot, *, event_history: bool = True) -> Cluster:
        """Returns the cluster as `read` does, from a snapshot of the caller's. It updates `revision` and `notes` too."""
        parser_input = (dict(snapshot.items), event_history)
        last_input, cluster = self._last_parsed or (None, None)
        if cluster is None or last_input != parser_input:
            cluster = self._parse(snapshot, event_history=event_history)
        self._last_parsed = parser_input, cluster
        self.revision = snapshot.revision
        return cluster._replace(pod_namespace=self._store.pod_namespace)

    def snapshot(self, *, budget: Seconds) -> Snapshot:
        """Reads the cluster's keys without parsing them. Unlike `read`, any thread may call it."""
        return self._store.snapshot(budget=budget)

    def _parse(self, snapshot: Snapshot, *, event_history: bool) -> Cluster:
        """Returns the cluster in a snapshot. It remembers the settings for the next reading, and updates `notes`."""
        config = self._parse_config(snapshot)
        self.notes = (*config.notes, *malformed_documents(snapshot))
        cluster = build_cluster(self.scope, snapshot, config.settings, config.document, event_history=event_history)
        if config.document is None and not self._has_own_settings and any(member.pause for member in cluster.members):
            # The DCS has lost the settings, and the agents follow their own copies.
            cluster = cluster._replace(settings=cluster.settings._replace(pause=True))
        return cluster._replace(substitute_settings=config.substitutes)

    def _parse_config(self, snapshot: Snapshot) -> _ParsedConfig:
        """Parses the settings, unless they are as in the last reading. Under load, other keys change in every cycle."""
        text = _value(snapshot, keys.CONFIG)
        leader_substitutes = _leaders_substitute_settings(snapshot)
        if self._last_config is None or self._last_config.source != (text, leader_substitutes):
            document = None if text is None else cluster_documents.read_config(text)
            self._settings, notes = settings_document.read(document, self._settings, leader_substitutes)
            if text is not None and document is None:
                notes = (*notes, "the stored configuration is not a JSON object: the last readable settings stay in effect")
            substitutes = settings_document.substitutes_in_effect(document or {}, self._settings)
            self._last_config = _ParsedConfig((text, leader_substitutes), document, self._settings, substitutes, notes)
        return self._last_config

    def with_alarms(self, cluster: Cluster, *, budget: Seconds) -> Cluster:
        """Returns the cluster with the DCS's alarms, or unchanged if the DCS does not answer.

        The request costs the DCS as much as a write.
        """
        with suppress(StoreUnreachable):
            return cluster._replace(alarms=self._store.alarms(budget=budget))
        return cluster

    def servers(self, *, budget: Seconds) -> DcsServers:
        """Returns the DCS's voting servers with their health, or the reason why they could not be listed."""
        try:
            return self._store.servers(budget=budget)
        except StoreUnreachable as error:
            is_refused = isinstance(error, Refusal) or error.is_denial
            return DcsServers(unknown=str(error), is_unanswered=not is_refused)

    def ttl_warning(self, ttl: Seconds, *, budget: Seconds) -> str | None:
        """Returns a sentence if the DCS would not keep to that `ttl`, or if that could not be found out."""
        try:
            why = self._store.why_ttl_differs(ttl, budget=budget)
        except StoreUnreachable as error:
            return f"it was not checked whether the DCS allows ttl = {ttl:g}: {error}"
        return why and f"ttl = {ttl:g} does not take full effect: {why}"

    def leader_lease_until(self, *, budget: Seconds) -> Instant | None:
        """Returns the earliest time at which the leader's lease can expire; None if the DCS cannot say or is unreachable."""
        with suppress(StoreUnreachable):
            return self._store.leader_lease_until(budget=budget)
        return None

    def services(self, *, budget: Seconds) -> Mapping[str, tuple[str, int]]:
        """Returns the host and port of the Kubernetes Service for each role that has one."""
        return self._store.services(budget=budget)

    def removed_members(self, names: Collection[str], *, budget: Seconds) -> frozenset[str]:
        """Returns those of `names` whose pods Kubernetes has removed by scaling down."""
        return self._store.removed_members(names, budget=budget)

    def log_in_with(self, section: StoreSection) -> bool:
        """Uses the credentials of `section` from the next request on. Returns False if this kind of DCS cannot do that."""
        return self._store.log_in_with(section)

    def try_write(self, *, budget: Seconds) -> None:
        """Raises StoreUnreachable or OutcomeUnknown unless the DCS accepts this login's writes. Changes no key."""
        self._store.try_write(budget=budget)

    # --- the lease ---

    def hold_leader(
        self, name: str, *, ttl: Seconds, guard: Mapping[str, Revision] = NO_GUARD, budget: Seconds
    ) -> WriteResult:
        """Creates the leader key on our lease, if it is absent and every key of `guard` is at its revision."""
        return self._store.hold(name, ttl=ttl, guard=guard, budget=budget)

    def reclaim_leader(self, name: str, revision: Revision, *, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Moves a leader key that an earlier run of this agent left to the current lease."""
        return self._store.put(keys.LEADER, name, expect=revision, ttl=ttl, budget=budget)

    def renew(self, ttl: Seconds, *, budget: Seconds) -> WriteResult:
        """Extends our lease, with the keys on it."""
        return self._store.renew(ttl=ttl, budget=budget)

    def granted_ttl(self, ttl: float) -> Seconds:
        """Returns `ttl`, or less if the DCS is known to limit our lease. Renewals, margin and watchdog must follow that."""
        return self._store.granted_ttl(Seconds(ttl))

    def release_leader(self, revision: Revision, *, budget: Seconds) -> WriteResult:
        """Deletes the leader key, if it is still at the revision that the caller has read."""
        return self._store.delete(keys.LEADER, expect=revision, budget=budget)

    def write_member(self, member: Member, *, expect: Revision | None = None, ttl: Seconds, budget: Seconds) -> WriteResult:
        """Writes the member's key on its lease."""
        document = cluster_documents.write_member(member)
        return self._store.put(keys.member(member.name), document, expect=expect, ttl=ttl, budget=budget)

    # --- the cluster's documents ---

    def write_status(self, status: Status, *, budget: Seconds) -> WriteResult:
        return self._store.put(keys.STATUS, cluster_documents.write_status(status), budget=budget)

    def write_claim(self, claim: TimelineClaim, *, expect: Revision, budget: Seconds) -> WriteResult:
        """Reserves a timeline for a promotion. The comparison keeps two members from claiming the same timeline."""
        return self._store.put(keys.PROMOTION, cluster_documents.write_timeline_claim(claim), expect=expect, budget=budget)

    def write_history(self, history: History, *, budget: Seconds) -> WriteResult:
        return self._store.put(keys.HISTORY, cluster_documents.write_history(history), budget=budget)

    def write_failsafe(self, members: Mapping[str, str], *, expect: Revision, budget: Seconds) -> WriteResult:
        return self._store.put(keys.FAILSAFE, cluster_documents.write_failsafe(members), expect=expect, budget=budget)

    def write_event_history(self, event_history: EventHistory, *, expect: Revision, budget: Seconds) -> WriteResult:
        """Writes the event history. The comparison keeps a replaced leader from overwriting the new leader's events."""
        return self._store.put(keys.EVENTS, events.write(event_history), expect=expect, budget=budget)

    def change_config(
        self, cluster: Cluster, new_config: Mapping[str, object], change: Change, *, budget: Seconds, by: str = ""
    ) -> WriteResult:
        """Replaces `/config`, unless it has changed since `cluster` was read.

        The event history records `by` as the author, or else this object's `author`. Some settings may be altered only by
        certain commands (see `config_owners`), and `change` says which kind of command this is. Raises RequestRefused if it
        may not alter one of the settings, and ConfigError.
        """
        document = config_owners.permitted_document(cluster.config, new_config, change)
        timestamp = events.stamp(self._store.clock.wall())
        deadline = Instant(self._store.clock.now() + budget)
        outcome = self.write_config(document, expect=cluster.revision("config"), budget=budget)
        if isinstance(outcome, Applied):
            with suppress(PgctlError):  # the settings are written; if this fails, the leader records them without an author
                stored_config = cluster_documents.read_config(self.config_text(document)) or {}
                author = by or self._author()
                self._update_event_history(
                    lambda event_history: settings_events.with_settings_change(
                        event_history, cluster, stored_config, timestamp, author
                    ),
                    deadline,
                )
        return outcome

    def _update_event_history(self, update: Callable[[EventHistory], EventHistory], deadline: Instant) -> None:
        """Reads the event history, applies `update`, and writes it. If the leader wrote first, retries until `deadline`."""
        clock = self._store.clock
        while (remaining_s := deadline - clock.now()) > 0:
            request_budget = Seconds(remaining_s / 2)
            item = self._store.snapshot(budget=request_budget).items.get(keys.EVENTS)
            if item is None:  # this method only adds to an existing event history
                return
            event_history = events.read(item.value)
            new_history = update(event_history)
            if new_history == event_history:
                return
            outcome = self.write_event_history(new_history, expect=item.revision, budget=request_budget)
            if isinstance(outcome, Applied):
                return
            clock.sleep(_RETRY_PAUSE)

    def write_config(
        self, document: Mapping[str, object], *, expect: Revision | None = None, budget: Seconds
    ) -> WriteResult:
        """Writes the settings. Raises ConfigError if they are too large for the DCS."""
        return self._store.put(keys.CONFIG, self.config_text(document), expect=expect, budget=budget)

    def config_text(self, document: Mapping[str, object]) -> str:
        """Serializes the settings. Raises ConfigError if they are too large for the DCS, or too deep to read again."""
        if json_values.too_deep(document):
            detail = f"they are nested more than {json_values.DEEPEST} levels deep"
            raise ConfigError("the cluster's settings could not be read again", detail=detail)
        text = cluster_documents.write_config(document)
        max_bytes = self._store.largest_value
        if len(text) <= max_bytes:
            return text
        detail = f"they have {show_bytes(len(text))}, and the DCS accepts {show_bytes(max_bytes)}"
        raise ConfigError("the cluster's settings are too large", detail=detail, hint="Move long values into a file.")

    def write_sync(self, sync: SyncState, *, expect: Revision, budget: Seconds) -> WriteResult:
        """Writes the synchronous state, or deletes the key if the state is not active."""
        if sync.active:
            return self._store.put(keys.SYNC, cluster_documents.write_sync(sync), expect=expect, budget=budget)
        if expect == ABSENT:
            return Applied(ABSENT)
        return self._store.delete(keys.SYNC, expect=expect, budget=budget)

    def write_failover_request(
        self, request: FailoverRequest | None, *, expect: Revision | None = None, budget: Seconds
    ) -> WriteResult:
        """Writes the requested switchover or failover. None clears it by writing `{}`: no member deletes that key."""
        return self._store.put(
            keys.FAILOVER, cluster_documents.write_failover_request(request), expect=expect, budget=budget
        )

    def read_tokens(self, *, budget: Seconds) -> tuple[tuple[JoinToken, ...], Revision]:
        """Returns the join tokens, and the revision to compare when writing them. Raises StoreUnreachable."""
        item = self._store.snapshot(budget=budget).items.get(keys.JOIN_TOKENS)
        return ((), ABSENT) if item is None else (join_tokens.read_tokens(item.value), item.revision)

    def write_tokens(self, tokens: Iterable[JoinToken], *, expect: Revision, budget: Seconds) -> WriteResult:
        """Writes the join tokens. The comparison ensures that each token is used only once."""
        return self._store.put(keys.JOIN_TOKENS, join_tokens.write_tokens(tokens), expect=expect, budget=budget)

    def read_grants(self, *, budget: Seconds) -> tuple[tuple[Grant, ...], Revision]:
        """Returns the grants, and the revision to compare when writing them. Raises StoreUnreachable.

        A grant lets the holder of an access file (`pgctl access new`) call the agents' REST API.
        """
        item = self._store.snapshot(budget=budget).items.get(keys.ACCESS)
        return ((), ABSENT) if item is None else (access_grants.read(item.value), item.revision)

    def write_grants(self, grants: Iterable[Grant], *, expect: Revision, budget: Seconds) -> WriteResult:
        """Writes the grants of the access files. The comparison keeps a revoked grant from being written back."""
        return self._store.put(keys.ACCESS, access_grants.write(grants), expect=expect, budget=budget)

    def read_backup(self, *, budget: Seconds) -> tuple[BackupState, Revision]:
        """Returns the state of the backups, and the revision to compare when writing it. Raises StoreUnreachable."""
        item = self._store.snapshot(budget=budget).items.get(keys.BACKUP)
        return (BackupState(), ABSENT) if item is None else (backups.read(item.value), item.revision)

    def write_backup(self, state: BackupState, *, expect: Revision, budget: Seconds) -> WriteResult:
        """Writes the state of the backups. The comparison ensures that only one member begins each backup or test."""
        return self._store.put(keys.BACKUP, json_values.dump(backups.to_mapping(state)), expect=expect, budget=budget)

    def change_drain(
        self, cluster: Cluster, name: str, drain: Drain | None, *, budget: Seconds, by: str = ""
    ) -> WriteResult:
        """Marks the member `name` as drained, or removes its mark if `drain` is None.

        The write is rejected if `/drains` has changed since `cluster` was read. A new or removed mark is recorded in the
        event history, with `by` as its author.
        """
        marks = {member: mark for member, mark in {**cluster.drains, name: drain}.items() if mark is not None}
        timestamp = events.stamp(self._store.clock.wall())
        deadline = Instant(self._store.clock.now() + budget)
        outcome = self._store.put(keys.DRAINS, drains.write(marks), expect=cluster.revision(keys.DRAINS), budget=budget)
        if isinstance(outcome, Applied) and marks.keys() != cluster.drains.keys():
            kind = EventKind.UNDRAIN if drain is None else EventKind.DRAIN
            event = Event(timestamp, kind, target=name, by=by or self._author())
            with suppress(PgctlError):  # the mark is written, even if its event is lost
                self._update_event_history(lambda event_history: retention.with_event(event_history, event), deadline)
        return outcome

    def write_upgrade(self, plan: UpgradePlan, *, expect: Revision, budget: Seconds) -> WriteResult:
        """Writes the plan of a major upgrade. The comparison is needed because two members may decide at once."""
        return self._store.put(keys.UPGRADE, cluster_documents.write_upgrade(plan), expect=expect, budget=budget)

    def write_initialize(self, value: str, *, expect: Revision, budget: Seconds) -> WriteResult:
        return self._store.put(keys.INITIALIZE, value, expect=expect, budget=budget)

    def delete_initialize(self, *, expect: Revision | None = None, budget: Seconds) -> WriteResult:
        return self._store.delete(keys.INITIALIZE, expect=expect, budget=budget)

    def remove_cluster(self, *, budget: Seconds) -> int:
        """Deletes every key under the cluster's path, and returns their number. It may be repeated.

        `initialize` is deleted last, so that an interrupted removal never looks like a cluster that never existed. Each
        deletion may take the whole budget. The keys of another cluster, such as `team/shop` below `team`, stay.

        Raises StoreUnreachable only if no key was deleted, and otherwise OutcomeUnknown.
        """
        items = self._store.snapshot(budget=budget).items
        nested_clusters = namespace.split(items)
        nested_keys = {f"{scope}/{key}" for scope, nested_items in nested_clusters.items() for key in nested_items}
        cluster_keys = items.keys() - nested_keys
        keys_with_initialize_last = sorted(cluster_keys, key=lambda key: (key == keys.INITIALIZE, key))
        for deleted_count, key in enumerate(keys_with_initialize_last):
            try:
                self._store.delete(key, budget=budget)
            except StoreUnreachable as error:
                if not deleted_count:
                    raise
                message = f"only {deleted_count} of the {len(cluster_keys)} keys of {self.scope} were deleted"
                raise OutcomeUnknown(message, detail=str(error), hint="Run the same command again.") from error
        return len(cluster_keys)

    def watch(self, since: Revision, changed: Listener, *, budget: Seconds) -> None:
        """Calls `changed` with the keys that change after the revision `since`, until the budget ends (`Store.watch`)."""
        self._store.watch(since, changed, budget=budget)

    def close(self) -> None:
        self._store.close()


def build_cluster(
    scope: str, snapshot: Snapshot, settings: Settings, config: Mapping[str, object] | None, *, event_history: bool = True
) -> Cluster:
    """Parses the documents of a snapshot. Pure."""
    items = snapshot.items

    def read(key: str, reader: Callable[[str], T], default: T) -> T:
        return reader(items[key].value) if key in items else default

    names_and_texts = ((keys.member_name(key), item.value) for key, item in sorted(items.items()))
    members = (cluster_documents.read_member(name, value) for name, value in names_and_texts if name is not None)
    legacy_status = read(keys.OPTIME, cluster_documents.read_optime, Status())  # written by Patroni before 2.1.0
    cluster = Cluster(
        scope,
        leader=_parse_leader(items.get(keys.LEADER)),
        members=tuple(member._replace(cluster=ClusterId(scope)) for member in members),
        initialize=read(keys.INITIALIZE, cluster_documents.read_initialize, None),
        settings=settings,
        config=config,
        status=read(keys.STATUS, cluster_documents.read_status, legacy_status),
        sync=read(keys.SYNC, cluster_documents.read_sync, SyncState()),
        failover_request=read(keys.FAILOVER, cluster_documents.read_failover_request, None),
        timeline_claim=read(keys.PROMOTION, cluster_documents.read_timeline_claim, TimelineClaim()),
        history=read(keys.HISTORY, cluster_documents.read_history, History()),
        failsafe=read(keys.FAILSAFE, cluster_documents.read_failsafe, None),
        upgrade=read(keys.UPGRADE, cluster_documents.read_upgrade, UpgradePlan()),
        backup=read(keys.BACKUP, backups.read, BackupState()),
        drains=read(keys.DRAINS, drains.read, {}),
        revisions={key: item.revision for key, item in items.items()},
    )
    if event_history or membership.silent_members(cluster):  # only the event history has their names and addresses
        return cluster._replace(event_history=read(keys.EVENTS, events.read, EventHistory()))
    return cluster


def read_clusters(store: Store, *, budget: Seconds, warn: Callable[[str], None] = lambda _: None) -> tuple[Cluster, ...]:
    """Reads all clusters of a namespace, sorted by name and without event histories. `store` must have no scope.

    It calls `warn` if the DCS has hidden keys from this login, so that clusters may be missing. Raises StoreUnreachable.
    """
    snapshot = store.snapshot(budget=budget)
    if snapshot.is_filtered:
        warn(namespace.FILTERED)
    if snapshot.denied:
        raise StoreUnreachable(f"the DCS does not let this login read {', '.join(sorted(snapshot.denied))}")
    return tuple(
        ClusterStore(store, scope).parse_snapshot(Snapshot(items, snapshot.revision), event_history=False)
        for scope, items in sorted(namespace.split(snapshot.items).items())
    )


def malformed_documents(snapshot: Snapshot) -> tuple[str, ...]:
    """Returns one sentence for each key whose value is not the kind of document that belongs there. Pure."""
    validators: Mapping[str, Callable[[str], bool]] = {
        keys.STATUS: cluster_documents.is_status,
        keys.HISTORY: cluster_documents.is_history,
        keys.EVENTS: cluster_documents.is_object,
        keys.SYNC: cluster_documents.is_object,
        keys.FAILSAFE: cluster_documents.is_object,
        keys.UPGRADE: cluster_documents.is_object,
        keys.BACKUP: cluster_documents.is_object,
        keys.DRAINS: cluster_documents.is_object,
        keys.ACCESS: cluster_documents.is_object,
        keys.JOIN_TOKENS: cluster_documents.is_object,
        keys.FAILOVER: cluster_documents.is_failover_request,
        keys.INITIALIZE: cluster_documents.is_identifier,
    }
    sentences = []
    for key, item in sorted(snapshot.items.items()):
        is_valid = cluster_documents.is_object if keys.member_name(key) else validators.get(key)
        if is_valid is not None and not is_valid(item.value):
            sentences.append(f'the key "{key}" does not hold the kind of document that belongs there: it is read as empty')
    return tuple(sentences)


def _value(snapshot: Snapshot, key: str) -> str | None:
    item = snapshot.items.get(key)
    return None if item is None else item.value


def _leaders_substitute_settings(snapshot: Snapshot) -> Mapping[str, object]:
    """Returns the values that the leader keeps in effect in place of invalid settings, as its member key reports."""
    name = _value(snapshot, keys.LEADER)
    text = _value(snapshot, keys.member(name)) if name else None
    return {} if name is None or text is None else cluster_documents.read_member(name, text).substitute_settings


def _parse_leader(item: Item | None) -> Leader | None:
    """Returns the leader that the leader key names, whether or not the key is on our lease."""
    if item is None:
        return None
    name = cluster_documents.read_leader(item.value)
    return None if name is None else Leader(name, item.revision, item.mine)
