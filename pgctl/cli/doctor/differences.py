"""Says what will be different for a cluster when pgctl-agent replaces Patroni. It does no I/O.

Each row of `DIFFERENCES` has the condition under which this cluster would notice a difference, and the sentence that
describes it. docs/reference/compatibility.md#differences lists all differences.
"""

from collections.abc import Callable
from typing import NamedTuple

from pgctl.config.reader import Reader
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import merge
from pgctl.primitives.units import parse_bool
from pgctl.verdict.reading import Reading


class PatroniSetup(NamedTuple):
    """The cluster and this host's configuration, while Patroni still runs here."""

    cluster: Cluster
    config: Reader
    """This host's configuration file. Its section `postgresql` is merged over the cluster-wide one."""
    is_restarted_by_systemd: bool
    """Whether systemd starts Patroni again whenever it ends. That is assumed if its unit is unknown."""


def _always(_setup: PatroniSetup) -> bool:
    return True


def _lacks_rewind_password(setup: PatroniSetup) -> bool:
    """Whether pg_rewind is on, and the role that it logs in as has neither a password nor a client certificate."""
    role = "rewind" if setup.config.text("postgresql.authentication.rewind.username") else "superuser"
    has_secret = any(setup.config.text(f"postgresql.authentication.{role}.{key}") for key in ("password", "sslcert"))
    wants_rewind = bool(parse_bool(setup.config.text("postgresql.use_pg_rewind")))
    return wants_rewind and not has_secret


def _is_unset(config_key: str) -> Callable[[PatroniSetup], bool]:
    """Returns the condition that the configuration leaves this key unset."""
    return lambda setup: not setup.config.text(config_key)


def _has_nofailover_in_quorum(setup: PatroniSetup) -> bool:
    is_quorum = setup.cluster.settings.synchronous_mode is SyncMode.QUORUM
    return is_quorum and any(member.tags.nofailover for member in setup.cluster.members)


def _has_sites(setup: PatroniSetup) -> bool:
    return bool(setup.config.text("site")) or any(member.site for member in setup.cluster.members)


def _lacks_cross_site(setup: PatroniSetup) -> bool:
    """Whether a synchronous cluster has sites, and leaves synchronous_cross_site at its default."""
    settings = setup.cluster.settings
    return _has_sites(setup) and settings.synchronous and settings.synchronous_cross_site is None


def _puts_priority_before_site(setup: PatroniSetup) -> bool:
    return _has_sites(setup) and not setup.cluster.settings.site_before_priority


def _lacks_client_certificate(setup: PatroniSetup) -> bool:
    return setup.config.text("restapi.verify_client") in ("optional", "required") and not setup.config.text("ctl.certfile")


DIFFERENCES: tuple[tuple[Callable[[PatroniSetup], object], str], ...] = (
    (_always,
     "A stop or restart of the leader's unit, as by a playbook, makes a switchover first."),
    (_always,
     "If the leader's agent is killed and no other follows in time, the fence stops the primary."),
    (lambda setup: not setup.is_restarted_by_systemd,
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
    (lambda setup: setup.cluster.settings.primary_race_backoff,
     "primary_race_backoff delays an election only while the old primary still sends WAL."),
    (_has_nofailover_in_quorum,
     "Members with the tag nofailover count toward the quorum of a commit."),
    (_lacks_cross_site,
     "Synchronous standbys are chosen in other sites than the primary's, so commits may take longer. "
     "To let sites play no part, set synchronous_cross_site to any."),
    (_puts_priority_before_site,
     "In a failover, a higher failover_priority counts before the primary's site. "
     "To stay in that site, set failover_site_first to true."),
    (lambda setup: setup.config.text("log.dir"),
     "The file in log.dir is called pgctl.log instead of patroni.log. Adjust what ships, rotates or watches it."),
    (_is_unset("restapi.authentication.username"),
     "The REST API has no login, so it accepts a change of settings that name a program only from its own host."),
    (lambda setup: setup.config.text("restapi.certfile") and setup.config.text("ctl.cacert"),
     "Members verify each other's certificates with the CA in ctl.cacert."),
    (_lacks_client_certificate,
     "With restapi.verify_client, the agent and pgctl need a client certificate in ctl.certfile and ctl.keyfile."),
)  # fmt: skip


def lines(reading: Reading) -> tuple[str, ...]:
    """Returns the lines of a paragraph with the differences that apply. There are none unless this host runs Patroni."""
    host = reading.host
    answer = reading.answer_by_name.get(host.name) if host else None
    runs_patroni = answer is not None and answer.answered and answer.patroni
    if host is None or reading.cluster is None or not runs_patroni:
        return ()

    document, _ = merge.merge_patch({"postgresql": dict(reading.cluster.settings.postgresql)}, host.document)
    # `is_own` marks the unit that runs with the configuration file that this command has read.
    is_restarted_by_systemd = all(
        local_unit.unit.value("Restart") == "always" for local_unit in host.units if local_unit.is_own
    )
    setup = PatroniSetup(reading.cluster, Reader(document), is_restarted_by_systemd)
    bullets = (f"  - {sentence}" for applies, sentence in DIFFERENCES if applies(setup))
    return ("With pgctl-agent in place of Patroni, this will be different:", *bullets, "")
