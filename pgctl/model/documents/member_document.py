"""Reads and writes the document `members/<name>`. Reading is lenient; writing is exact.

No function here raises on any text.
"""

from collections.abc import Mapping
from functools import lru_cache
from urllib.parse import parse_qsl, urlsplit, urlunsplit

from pgctl.model.documents import tags
from pgctl.model.event_history import events
from pgctl.model.features.upgrade import UpgradeProgress
from pgctl.model.members.identity import ClusterId
from pgctl.model.members.member import (
    BackendCrashes,
    FailedStart,
    Member,
    MemberName,
    PendingParameter,
    Role,
    ScheduledRestart,
    SettingsCopy,
    Stage,
)
from pgctl.model.values import addresses, json_codec, json_values

_PGCTL_KEY = "pgctl"
"""The key of the object that holds pgctl's own fields. Patroni keeps it and ignores it."""


@lru_cache(maxsize=128)  # every cycle reads all members, and most of them are as before
def read_member(name: str, text: str) -> Member:
    """Reads `members/<name>`. An unusable text gives a member that has only its name."""
    if text.startswith("postgres"):  # a connection URL instead of JSON
        return _read_legacy_member(name, text)
    return from_mapping(name, json_values.fields(json_values.load(text)))


def from_mapping(name: str, document: Mapping[str, object]) -> Member:
    """Builds a member from its parsed document. A field that is not named below is read from the key of the same name."""
    pgctl_fields = json_values.fields(document.get(_PGCTL_KEY))
    upgrade_fields = json_values.fields(pgctl_fields.get("upgrade"))
    return json_codec.read_stored(
        Member,
        document,
        name=MemberName(name),
        cluster=ClusterId(),
        conn_url=json_values.text(document.get("conn_url")) or _url_from_conn_kwargs(document.get("conn_kwargs")),
        api_url=json_values.text(document.get("api_url")),
        role=_read_role(document.get("role")),
        site=json_values.name(document.get("site")),
        timeline=json_values.timeline(document.get("timeline")),
        replication_state=json_values.text(document.get("replication_state")),
        tags=tags.read(json_values.fields(document.get("tags"))),
        pending_restart_reason=read_parameter_changes(document.get("pending_restart_reason")),
        failed_start=_read_failed_start(pgctl_fields.get("failed_start")),
        scheduled_restart=read_restart(document.get("scheduled_restart")),
        checkpoint_pending="checkpoint_after_promote" in document,  # the key is written only as false, while it is pending
        delayed_by=json_values.seconds(pgctl_fields.get("delayed_by")) or 0.0,
        replay_hangs=json_values.flag(pgctl_fields.get("replay_hangs")),
        recent_events=events.read_list(pgctl_fields.get("deeds")),
        overrides=json_values.texts(pgctl_fields.get("overrides")),
        problems=json_values.texts(pgctl_fields.get("problems")),
        problem_kinds=json_values.texts(pgctl_fields.get("problem_kinds")),
        agent_has_no_session=json_values.flag(pgctl_fields.get("unanswered")),
        warnings=json_values.texts(pgctl_fields.get("warnings")),
        unready_slots=json_values.texts(pgctl_fields.get("unready_slots")),
        final_wal_end=_read_wal_end(json_values.fields(pgctl_fields.get("final_wal_end"))),
        drained=json_values.flag(pgctl_fields.get("drained")),
        hazard=json_values.text(pgctl_fields.get("hazard")) or "",
        backend_crashes=json_codec.read_stored(BackendCrashes, json_values.fields(pgctl_fields.get("crashes"))),
        archive_problems=json_values.texts(pgctl_fields.get("archive")),
        partner_silent_since=json_values.number(pgctl_fields.get("partner_silent_since")),
        upgrade=json_codec.read_stored(UpgradeProgress, upgrade_fields) if upgrade_fields else None,
        settings_copy=_read_settings_copy(pgctl_fields.get("settings")),
        substitute_settings=json_values.fields(pgctl_fields.get("kept")),
        fast_failover_on=json_values.text(pgctl_fields.get("fast_failover_on")) or "",
        keeps_leader_record=json_values.flag(pgctl_fields.get("leader_record")),
        unit=json_values.text(pgctl_fields.get("unit")) or "",
    )


def write_member(member: Member) -> str:
    """Returns the member's document as compact JSON, without the fields that are absent."""
    return json_values.dump(to_mapping(member))


def to_mapping(member: Member) -> dict[str, object]:
    """Returns a member's document as a dict, with the keys in the order in which Patroni writes them."""
    document: dict[str, object] = {
        "conn_url": member.conn_url,
        "api_url": member.api_url,
        "state": member.state,
        "role": member.role or None,
        "site": member.site,
        "version": member.version,
        "proxy_url": member.proxy_url,
        "tags": dict(member.tags.published) or None,
        "pending_restart": member.pending_restart or None,
        "pending_restart_reason": write_parameter_changes(member.pending_restart_reason) or None,
        "xlog_location": member.xlog_location,
        "receive_lsn": member.receive_lsn,
        "replay_lsn": member.replay_lsn,
        "replication_state": member.replication_state,
        "timeline": member.timeline,
        "scheduled_restart": write_restart(member.scheduled_restart),
        "pause": member.pause or None,
        _PGCTL_KEY: _write_pgctl_fields(member) or None,
    }
    document = {key: value for key, value in document.items() if value is not None}
    if member.checkpoint_pending:
        document["checkpoint_after_promote"] = False
    return document


def _write_pgctl_fields(member: Member) -> dict[str, object]:
    document = {
        "deeds": [events.to_mapping(event) for event in member.recent_events],
        "delayed_by": member.delayed_by,
        "replay_hangs": member.replay_hangs,
        "overrides": list(member.overrides),
        "failed_start": _write_failed_start(member.failed_start) if member.failed_start else None,
        "problems": list(member.problems),
        "problem_kinds": list(member.problem_kinds),
        "unanswered": member.agent_has_no_session,
        "warnings": list(member.warnings),
        "unready_slots": list(member.unready_slots),
        "final_wal_end": dict(zip(("timeline", "lsn"), member.final_wal_end or (), strict=False)),
        "drained": member.drained,
        "hazard": member.hazard,
        "crashes": member.backend_crashes._asdict() if member.backend_crashes.times else None,
        "archive": list(member.archive_problems),
        "partner_silent_since": member.partner_silent_since,
        "upgrade": member.upgrade._asdict() if member.upgrade else None,
        "settings": member.settings_copy._asdict() if member.settings_copy else None,
        "kept": dict(member.substitute_settings),
        "fast_failover_on": member.fast_failover_on,
        "unit": member.unit,
        "leader_record": member.keeps_leader_record,
    }
    return {key: value for key, value in document.items() if value}


def _read_wal_end(fields: Mapping[str, object]) -> tuple[int, int] | None:
    timeline = json_values.timeline(fields.get("timeline"))
    lsn = json_values.position(fields.get("lsn"))
    return (timeline, lsn) if timeline and lsn else None


def _read_failed_start(value: object) -> FailedStart | None:
    fields = json_values.fields(value)
    changes = read_parameter_changes(fields.get("parameters"))
    return FailedStart(changes, _as_text(fields.get("reason"))) if changes else None


def _write_failed_start(failure: FailedStart) -> dict[str, object]:
    return {"parameters": write_parameter_changes(failure.parameters), "reason": failure.reason}


def _read_settings_copy(value: object) -> SettingsCopy | None:
    fields = json_values.fields(value)
    revision = json_values.integer(fields.get("revision"))
    written = json_values.seconds(fields.get("written"))
    return None if revision is None or written is None else SettingsCopy(revision, written)


def write_restart(restart: ScheduledRestart | None) -> dict[str, object] | None:
    """Returns the object `scheduled_restart`. `postmaster_start_time` may be null, and unset filters are left out."""
    if restart is None:
        return None
    required_keys = ("schedule", "postmaster_start_time")
    stage = restart.stage.value if restart.stage else None
    fields = restart._asdict() | {"by": restart.by or None, "stage": stage}
    # Only None and False mean unset. A timeout of 0 is a value, and is written.
    unset_keys = {key for key, value in fields.items() if value is None or value is False}
    return {key: value for key, value in fields.items() if key in required_keys or key not in unset_keys}


def _read_legacy_member(name: str, text: str) -> Member:
    """Reads the old form: a bare connection URL whose `application_name` is the API's URL."""
    try:
        parts = urlsplit(text)
        api_url = dict(parse_qsl(parts.query)).get("application_name")
    except ValueError:
        return Member(MemberName(name))
    conn_url = urlunsplit((parts.scheme, parts.netloc, parts.path, "", ""))
    return Member(MemberName(name), conn_url=json_values.text(conn_url), api_url=json_values.text(api_url))


def _read_role(value: object) -> str:
    role = json_values.text(value) or ""
    return str(Role.PRIMARY) if role == "master" else role


def _url_from_conn_kwargs(value: object) -> str | None:
    kwargs = json_values.fields(value)
    host = json_values.text(kwargs.get("host"))
    port = json_values.integer(kwargs.get("port"))
    return addresses.postgres_url(host, port or 5432) if host else None


def read_parameter_changes(value: object) -> tuple[PendingParameter, ...]:
    """Reads an object with the old and new value of each parameter, such as `pending_restart_reason`. Hides secrets."""
    parameters = (
        PendingParameter(
            name,
            old=_as_text(change.get("old_value")),
            new=_as_text(change.get("new_value")),
            waits=change.get("waits") is True,
        )
        for name, change in json_values.fields(value).items()
        if isinstance(change, Mapping)
    )
    return tuple(parameter.without_secrets() for parameter in parameters)


def write_parameter_changes(parameters: tuple[PendingParameter, ...]) -> dict[str, object]:
    document: dict[str, object] = {}
    for parameter in parameters:
        change: dict[str, object] = {"old_value": parameter.old, "new_value": parameter.new}
        if parameter.waits:
            change["waits"] = True
        document[parameter.name] = change
    return document


def _as_text(value: object) -> str:
    if value is None:
        return ""
    return value if isinstance(value, str) else json_values.dump(value)


def read_restart(value: object) -> ScheduledRestart | None:
    """Reads `scheduled_restart`. Returns None if it has no schedule."""
    document = json_values.fields(value)
    schedule = json_values.text(document.get("schedule"))
    if schedule is None:
        return None
    return ScheduledRestart(
        schedule=schedule,
        postmaster_start_time=json_values.text(document.get("postmaster_start_time")),
        role=json_values.text(document.get("role")),
        postgres_version=json_values.name(document.get("postgres_version")),
        restart_pending=json_values.flag(document.get("restart_pending")),
        timeout=json_values.seconds(document.get("timeout")),
        by=json_values.text(document.get("by")) or "",
        stage=next((stage for stage in Stage if stage == document.get("stage")), None),
        second_turn=json_values.flag(document.get("second_turn")),
    )
