"""Says what will be different for a cluster when pgctl-agent replaces Patroni. Pure.

Each row of the table is a difference of docs/reference/compatibility.md#differences, with the condition under which this
cluster would notice it.
"""

from collections.abc import Callable
from typing import NamedTuple

from pgctl.config.reader import Reader
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import merge
from pgctl.primitives.units import parse_bool
from pgctl.verdict.reading import Reading


class Before(NamedTuple):
    """A cluster before the move."""

    cluster: Cluster
    file: Reader
    """This host's file, whose section `postgresql` lies over the cluster's."""
    is_restarted: bool
    """Whether systemd starts Patroni again whenever it ends. That is assumed if its unit is unknown."""


def _lacks_rewind_password(before: Before) -> bool:
    role = "rewind" if before.file.text("postgresql.authentication.rewind.username") else "superuser"
    has_secret = any(before.file.text(f"postgresql.authentication.{role}.{key}") for key in ("password", "sslcert"))
    wants_rewind = bool(parse_bool(before.file.text("postgresql.use_pg_rewind")))
    return wants_rewind and not has_secret


def _is_unset(place: str) -> Callable[[Before], bool]:
    return lambda before: not before.file.text(place)


def _has_nofailover_in_quorum(before: Before) -> bool:
    is_quorum = before.cluster.settings.synchronous_mode is SyncMode.QUORUM
    return is_quorum and any(member.tags.nofailover for member in before.cluster.members)


def _has_sites(before: Before) -> bool:
    return bool(before.file.text("site")) or any(member.site for member in before.cluster.members)


def _lacks_cross_site(before: Before) -> bool:
    settings = before.cluster.settings
    return _has_sites(before) and settings.synchronous and settings.synchronous_cross_site is None


def _puts_priority_before_site(before: Before) -> bool:
    return _has_sites(before) and not before.cluster.settings.site_before_priority


def _lacks_client_certificate(before: Before) -> bool:
    return before.file.text("restapi.verify_client") in ("optional", "required") and not before.file.text("ctl.certfile")


DIFFERENCES: tuple[tuple[Callable[[Before], object], str], ...] = (
    (lambda before: True,
     "A stop or restart of the leader's unit, as by a playbook, makes a switchover first."),
    (lambda before: True,
     "If the leader's agent is killed and no other follows in time, the fence stops the primary."),
    (lambda before: not before.is_restarted,
     "systemd starts the agent again whenever it ends, which this unit does not do for Patroni."),
    (_is_unset("postgresql.remove_data_directory_on_diverged_timelines"),
     "A member that has diverged is cloned again if pg_rewind is off, and its old data are kept beside the clone. "
     "To prevent that, set postgresql.remove_data_directory_on_diverged_timelines to false."),
    (_is_unset("postgresql.remove_data_directory_on_rewind_failure"),
     "A member whose rewind fails is cloned again, and its old data are kept beside the clone. "
     "To prevent that, set postgresql.remove_data_directory_on_rewind_failure to false."),
    (_lacks_rewind_password,
     "The role for pg_rewind has no password. Unless pg_hba admits it without one, a former primary is cloned again, "
     "and its old data are kept beside the clone. To rewind it instead, set postgresql.authentication.rewind."),
    (_is_unset("postgresql.parameters.wal_retrieve_retry_interval"),
     "wal_retrieve_retry_interval is 1 s instead of 5 s."),
    (lambda before: before.cluster.settings.primary_race_backoff,
     "primary_race_backoff delays an election only while the old primary still sends WAL."),
    (_has_nofailover_in_quorum,
     "Members with the tag nofailover count toward the quorum of a commit."),
    (_lacks_cross_site,
     "Synchronous standbys are chosen in other sites than the primary's, so commits may take longer. "
     "To let sites play no part, set synchronous_cross_site to any."),
    (_puts_priority_before_site,
     "In a failover, a higher failover_priority counts before the primary's site. "
     "To stay in that site, set failover_site_first to true."),
    (lambda before: before.file.text("log.dir"),
     "The file in log.dir is called pgctl.log instead of patroni.log. Adjust what ships, rotates or watches it."),
    (_is_unset("restapi.authentication.username"),
     "The REST API has no login, so it accepts a change of settings that name a program only from its own host."),
    (lambda before: before.file.text("restapi.certfile") and before.file.text("ctl.cacert"),
     "Members verify each other's certificates with the CA in ctl.cacert."),
    (_lacks_client_certificate,
     "With restapi.verify_client, the agent and pgctl need a client certificate in ctl.certfile and ctl.keyfile."),
)  # fmt: skip


def lines(reading: Reading) -> tuple[str, ...]:
    """Returns a paragraph if this host's member runs Patroni."""
    host = reading.host
    answer = reading.answer_by_name.get(host.name) if host else None
    if host is None or reading.cluster is None or answer is None or not (answer.answered and answer.patroni):
        return ()

    document = merge.merge_patch({"postgresql": dict(reading.cluster.settings.postgresql)}, host.document)[0]
    is_restarted = all(each.unit.value("Restart") == "always" for each in host.units if each.is_own)
    before = Before(reading.cluster, Reader(document), is_restarted)
    listed = (f"  - {sentence}" for applies, sentence in DIFFERENCES if applies(before))
    return ("With pgctl-agent in place of Patroni, this will be different:", *listed, "")
