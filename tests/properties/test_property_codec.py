"""Properties of the codec: no text makes a reader raise, and what is written reads back as the same value."""

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pgctl.model.documents import cluster_documents
from pgctl.model.documents import tags as tags_documents
from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import Event, EventHistory, Reported, WriteDowntime
from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import (
    BackendCrashes,
    FailedStart,
    Member,
    MemberName,
    PendingParameter,
    ScheduledRestart,
    SettingsCopy,
    Stage,
)
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.model.values import merge
from pgctl.model.wal.history import History, HistoryLine
from pgctl.model.wal.lsns import Lsn
from tests.properties.documents import JSON

READERS: dict[str, Callable[[str], object]] = {
    "leader": cluster_documents.read_leader,
    "initialize": cluster_documents.read_initialize,
    "config": cluster_documents.read_config,
    "status": cluster_documents.read_status,
    "optime": cluster_documents.read_optime,
    "sync": cluster_documents.read_sync,
    "history": cluster_documents.read_history,
    "failover_request": cluster_documents.read_failover_request,
    "failsafe": cluster_documents.read_failsafe,
    "events": events.read,
    "member": lambda text: cluster_documents.read_member("a", text),
}

NAMES = st.from_regex(r"[a-z][a-z0-9_.-]{0,10}", fullmatch=True)
LSNS = st.integers(0, 2**64 - 1).map(Lsn)
TEXTS = st.text(min_size=1, max_size=20)


@pytest.mark.parametrize("reader", READERS.values(), ids=READERS)
@given(text=st.text())
def test_no_text_makes_a_reader_raise(reader: Callable[[str], object], text: str) -> None:
    reader(text)


@pytest.mark.parametrize("reader", READERS.values(), ids=READERS)
@given(value=JSON)
def test_no_json_makes_a_reader_raise(reader: Callable[[str], object], value: object) -> None:
    reader(json.dumps(value))


@pytest.mark.parametrize("reader", READERS.values(), ids=READERS)
@pytest.mark.parametrize(
    "text",
    [
        "[" * 100_000,
        '{"leader":' * 900 + "1" + "}" * 900,
        "9" * 5000,
        "1e999",
        "NaN",
        "\x00",
        "postgres://[",
        "postgres://a:b:c/?application_name=%ff",
        '{"scheduled_at":1}',
        "",
    ],
)
def test_no_hostile_text_makes_a_reader_raise(reader: Callable[[str], object], text: str) -> None:
    reader(text)


@given(JSON.map(lambda value: value if isinstance(value, dict) else {"ttl": value}))
def test_no_document_makes_settings_raise_and_the_timing_relation_always_holds(document: dict[str, object]) -> None:
    found, _ = settings_document.read(document)
    assert settings_document.errors(document) is not None
    assert found.loop_wait + 2 * found.retry_timeout <= found.ttl
    assert found.ttl >= 5 and found.loop_wait >= 1 and found.retry_timeout >= 1


@given(ttl=st.integers(5, 10_000), loop_wait=st.integers(1, 10_000), retry_timeout=st.integers(1, 10_000))
def test_the_repair_keeps_the_relation_and_what_keeps_it_already(ttl: int, loop_wait: int, retry_timeout: int) -> None:
    repaired = settings_document.repair_timing(ttl, loop_wait, retry_timeout)
    assert repaired[0] == ttl and repaired[1] + 2 * repaired[2] <= ttl and min(repaired) >= 1
    if loop_wait + 2 * retry_timeout <= ttl:
        assert repaired == (ttl, loop_wait, retry_timeout)


@given(st.dictionaries(st.text(max_size=3), JSON, max_size=4), st.dictionaries(st.text(max_size=3), JSON, max_size=4))
def test_a_patch_applied_twice_changes_nothing_more(stored: dict[str, object], patch: dict[str, object]) -> None:
    once, changed = merge.merge_patch(stored, patch)
    assert merge.merge_patch(once, patch) == (once, False)
    assert changed or merge.equal_as_text(once, stored)


SORTED_NAMES = st.sets(NAMES).map(lambda found: tuple(sorted(found)))


@given(
    st.builds(
        Status,
        LSNS,
        st.dictionaries(NAMES, LSNS),
        SORTED_NAMES,
        current_site=st.none() | NAMES,
        failsafe_ttl=st.integers(0, 10**6),
        conn_url=st.none() | NAMES,
        confirmed=st.dictionaries(NAMES, LSNS),
    )
)
def test_status_reads_back(status: Status) -> None:
    assert cluster_documents.read_status(cluster_documents.write_status(status)) == status


@given(st.builds(SyncState, NAMES, st.sets(NAMES).map(lambda found: tuple(sorted(found))), st.integers(0, 100)))
def test_sync_reads_back(sync: SyncState) -> None:
    assert cluster_documents.read_sync(cluster_documents.write_sync(sync)) == sync


@given(st.lists(st.builds(HistoryLine, st.integers(1, 2**32 - 1), LSNS, st.text(), st.text(), st.text(), st.just(5))))
def test_history_reads_back(lines: list[HistoryLine]) -> None:
    history = History(tuple(lines), True)
    assert cluster_documents.read_history(cluster_documents.write_history(history)) == history


ZONES = st.integers(-1439, 1439).map(lambda minutes: timezone(timedelta(minutes=minutes)))
MOMENTS = st.datetimes(datetime(2000, 1, 1), datetime(2100, 1, 1), timezones=ZONES)  # noqa: DTZ001 - bounds


REQUESTS = partial(st.builds, FailoverRequest, schedule_error=st.just(""), schedule_lacks_zone=st.just(False))
WISHES = REQUESTS(leader=NAMES, candidate=st.none() | NAMES, scheduled_at=st.none() | MOMENTS, site=st.none())
TO_SITES = REQUESTS(leader=NAMES, candidate=st.none(), scheduled_at=st.none() | MOMENTS, site=NAMES)


@given(WISHES | TO_SITES | REQUESTS(leader=st.none(), candidate=NAMES, scheduled_at=st.none(), site=st.none()))
def test_a_failover_request_reads_back(request: FailoverRequest) -> None:
    assert cluster_documents.read_failover_request(cluster_documents.write_failover_request(request)) == request


@given(st.dictionaries(TEXTS, TEXTS))
def test_failsafe_reads_back(failsafe: dict[str, str]) -> None:
    assert cluster_documents.read_failsafe(cluster_documents.write_failsafe(failsafe)) == failsafe


REFUSED = st.builds(
    lambda least, more: WriteDowntime(least, None if more is None else least + more),
    st.floats(0, 1e6),
    st.none() | st.floats(0, 1e6),
)
WORDS = st.text(max_size=12)
LINES = st.none() | st.integers(1, 2**32 - 1)
EVENTS = st.builds(
    Event,
    TEXTS,
    TEXTS,
    WORDS,
    WORDS,
    WORDS,
    LINES,
    WORDS,
    WORDS,
    WORDS,
    WORDS,
    st.none() | REFUSED,
    waited=st.none() | REFUSED,
    times=st.integers(1, 10**6),
).map(lambda event: event._replace(synchronous=False) if event.restored_to else event)  # a recovery is never lossless
SEEN = st.builds(
    Reported,
    WORDS,
    st.integers(0, 2**32 - 1),
    st.booleans(),
    WORDS,
    st.dictionaries(NAMES, WORDS),
    addresses=st.dictionaries(NAMES, TEXTS),
)


@given(st.builds(EventHistory, st.lists(EVENTS).map(tuple), SEEN, st.just(True)))
def test_the_journal_reads_back(journal: EventHistory) -> None:
    assert events.read(events.write(journal)) == journal


@given(st.lists(EVENTS, max_size=30), st.integers(0, 30), st.integers(0, 3000))
def test_a_trimmed_journal_fits_and_keeps_its_order(found: list[Event], most: int, size: int) -> None:
    kept = retention.trimmed(found, most, size)
    assert len(kept) <= most
    assert len(json.dumps([events.to_mapping(event) for event in kept], separators=(",", ":"))) <= size + 2
    rest = iter(found)
    assert all(any(event is other for other in rest) for event in kept)


RESTARTS = st.builds(
    ScheduledRestart,
    TEXTS,
    st.none() | TEXTS,
    st.none() | TEXTS,
    st.none() | TEXTS,
    st.booleans(),
    st.none() | st.floats(0, 1e6),
    TEXTS,
    st.none() | st.sampled_from(Stage),
    st.booleans(),
)
TAGS = st.dictionaries(
    st.sampled_from(["nofailover", "failover_priority", "nosync", "sync_priority", "clonefrom", "zone"]),
    st.booleans() | st.integers(-3, 3) | TEXTS,
).map(tags_documents.read)
SENTENCES = st.lists(WORDS, max_size=3).map(tuple)
MEMBERS = st.builds(
    Member,
    name=NAMES.map(MemberName),
    conn_url=st.none() | TEXTS,
    api_url=st.none() | TEXTS,
    state=TEXTS,
    role=st.sampled_from(["", "primary", "replica", "standby_leader", "promoted", "odd"]),
    version=st.none() | TEXTS,
    timeline=st.none() | st.integers(1, 2**32 - 1),
    xlog_location=st.none() | LSNS,
    receive_lsn=st.none() | LSNS,
    replay_lsn=st.none() | LSNS,
    replication_state=st.none() | TEXTS,
    delayed_by=st.floats(0, 2**31),
    replay_hangs=st.booleans(),
    final_wal_end=st.none() | st.tuples(st.integers(1, 2**32 - 1), LSNS.filter(bool)),
    unready_slots=SENTENCES,
    backend_crashes=st.just(BackendCrashes()) | st.builds(BackendCrashes, st.integers(1, 9999), st.floats(0, 4e9)),
    upgrade=st.none() | st.builds(UpgradeProgress, TEXTS, *[st.integers(0, 2**53)] * 5),
    tags=TAGS,
    pending_restart=st.booleans(),
    pending_restart_reason=st.dictionaries(TEXTS, st.tuples(st.text(), st.text(), st.booleans())).map(
        lambda found: tuple(PendingParameter(name, *change) for name, change in found.items())
    ),
    failed_start=st.none() | st.builds(FailedStart, st.tuples(st.builds(PendingParameter, TEXTS, TEXTS, TEXTS)), st.text()),
    scheduled_restart=st.none() | RESTARTS,
    pause=st.booleans(),
    checkpoint_pending=st.booleans(),
    proxy_url=st.none() | TEXTS,
    site=st.none() | NAMES,
    cluster=st.just(ClusterId()),  # it is not stored
    substitute_settings=st.dictionaries(st.sampled_from(["ttl", "synchronous_mode"]), st.integers() | st.text()),
    overrides=SENTENCES,
    problems=SENTENCES,
    warnings=SENTENCES,
    archive_problems=SENTENCES,
    recent_events=st.lists(EVENTS, max_size=3).map(tuple),
    settings_copy=st.none() | st.builds(SettingsCopy, st.integers(0, 2**63 - 1), st.floats(0, 1e10)),
)


@given(MEMBERS)
def test_a_member_reads_back(member: Member) -> None:
    assert cluster_documents.read_member(member.name, cluster_documents.write_member(member)) == member


@given(st.datetimes(timezones=st.just(UTC)))
def test_written_documents_are_compact(at: datetime) -> None:
    text = cluster_documents.write_failover_request(FailoverRequest("a", "b", at))
    assert " " not in text and "\n" not in text
