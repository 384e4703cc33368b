"""Finds the problems of a cluster's backups and their fixes, for the verdict and so for `pgctl doctor`. Pure.

A cluster either has repositories that pgctl manages, or an archive that the user fills with their own archive_command.
"""

import shlex
from collections.abc import Iterator

from pgctl.backup import kinds, repository
from pgctl.model.features.backups import Ordinal, Problem, RepositoryState
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.units import show_duration
from pgctl.verdict.checks import Check, Impact, needing_dcs
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading

_CHECK_OVERDUE_AFTER = 3600.0
_KEY_URGENT_WITHIN = 3 * 86400
"""An Azure signature is reported when it expires within this many seconds.

A user delegation signature lasts a week at most, and one that is renewed in time must not degrade the cluster.
"""
_OTHER_KIND = ""
"""The kind of a problem that has no entry in `_REMEDIES`, and so gets the default remedy."""
_PARTNER_PROMOTED = ("pair-promoted", "")
"""Identifies the finding that the paired cluster was promoted: the name of its check, and "" for any member."""
_DEFAULT_REMEDY = "take a backup with `pgctl backup now {scope}{second}`"
_REMEDIES = {
    "archiving": "fix the repository, and archiving resumes. The server's log says why it fails. Check it with `{listing}`",
    "backup": "fix the cause, and then run `pgctl backup now {scope}{second}`",
    "restore_test": "take a new backup with `pgctl backup now {scope}{second} --full`, and test it with "
    "`pgctl backup verify {scope}{second}`",
    "blocks": "take a new backup with `pgctl backup now {scope}{second} --full`",
    "overdue": "run `{listing}`, and read in the agents' logs what it waits for. A restore test needs a streaming standby",
}
_UNSAFE_BLOCKS = f"a pgBackRest before {kinds.SAFE_BLOCK_INCREMENTS} has written block increments"
_SECOND_LAGS_REMEDY = (
    "check the repository with `{listing}`. It catches up by itself once it answers, and the primary is not affected"
)
_UNUSABLE_REMEDY = (
    "mount or fix the repository, and check it with `{listing}`. If it was emptied or has new keys, backups resume with "
    "`pgctl backup enable {location} {scope}{second}` and your other options"
)
_DISPLACED_REMEDY = (
    "if this cluster is the service, run `pgctl backup enable{second} --take-over` with the repository. Otherwise enable "
    "another path, or run `pgctl backup disable {scope}{second}`"
)
_PARTNER_OWNS_REMEDY = "the partner was promoted, and `pgctl status {scope}` says what to do"


def backup_problems(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the archive's problems, as `list --check` does: first the leader's own, then those of the repositories."""
    evidence = f"{cluster.leader_name} reports this" if cluster.leader_name else "the last leader has reported this"
    leader = cluster.leader_member
    for index, text in enumerate(leader.archive_problems if leader is not None else ()):
        # The leader lists a failing archiver before its other problems, so only the first can be about the archiver.
        # That one needs a remedy of its own, because no backup helps until archiving works again.
        is_archiver_failure = _archiver_fails(cluster, reading) if index == 0 else False
        if repository.location_in_use(cluster.settings):
            may_be_archiver_failure = is_archiver_failure is not False  # None means that the leader does not say
            kind = "archiving" if may_be_archiver_failure else _OTHER_KIND
            yield _finding(Problem(kind, text), evidence, cluster)
        else:
            yield Finding(text, evidence, _unmanaged_archive_remedy(cluster, reading, is_archiver_failure))
    for problem in cluster.backup.problems:
        yield _finding(problem, evidence, cluster)
    for ordinal in Ordinal:
        if cluster.backup.of(ordinal).is_last_backup_unsafe:
            remedy = _remedy(Problem("blocks", "", ordinal), cluster)
            yield Finding(ordinal.about("the last backup may not restore"), _UNSAFE_BLOCKS, remedy)


def _finding(problem: Problem, evidence: str, cluster: Cluster) -> Finding:
    """Returns the finding for a problem of a repository that pgctl manages, with its fix."""
    # If the paired cluster was promoted, this problem is only a consequence. Taking the repository back would fix nothing.
    is_partner_promoted = bool(cluster.backup.of(problem.ordinal).partner_term)
    causes = (_PARTNER_PROMOTED,) if is_partner_promoted else ()
    return Finding(problem.text, evidence, _remedy(problem, cluster), follows=causes)


def repository_remedy(cluster: Cluster, ordinal: Ordinal) -> str:
    """Returns what to do about a repository that cannot be used."""
    return _remedy(Problem("repository", "", ordinal), cluster)


def _archiver_fails(cluster: Cluster, reading: Reading) -> bool | None:
    """Returns whether the last attempt of the leader's archiver has failed, or None if the leader does not say."""
    answer = reading.answer_by_name.get(cluster.leader_name or "")
    failure = answer.report.archive_failure if answer is not None else None
    return None if failure is None else bool(failure)


def _unmanaged_archive_remedy(cluster: Cluster, reading: Reading, archiver_fails: bool | None) -> str:
    """Returns the fix for a problem of the user's own archive. `archiver_fails` is None if that is unknown."""
    show_command = reading.command("query", "-r", "leader", "-c", "SHOW archive_command")
    if archiver_fails:
        return f"fix archive_command. To see it, run `{show_command}`"
    take_backup = f"make a base backup: {_base_backup_command(cluster, reading)}"
    if archiver_fails is False:
        return take_backup
    return f"make sure that archive_command works (`{show_command}` shows it). Then {take_backup}"


def _remedy(problem: Problem, cluster: Cluster) -> str:
    """Returns the fix. A repository that another cluster owns, or that is unusable, comes first, whatever the problem."""
    scope = shlex.quote(cluster.scope)
    is_second = problem.ordinal is Ordinal.SECOND
    state = cluster.backup.of(problem.ordinal)
    if state.displaced_by:
        remedy = _PARTNER_OWNS_REMEDY if state.partner_term else _DISPLACED_REMEDY
    elif state.repository_error or problem.kind == "repository":
        remedy = _UNUSABLE_REMEDY
    elif is_second and problem.kind == "archiving":
        remedy = _SECOND_LAGS_REMEDY
    else:
        remedy = _REMEDIES.get(problem.kind, _DEFAULT_REMEDY)
    second = " --second" if is_second else ""
    return remedy.format(
        scope=scope, second=second, listing=f"pgctl backup list {scope}", location=shlex.quote(state.repository)
    )


def restore_risks(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the problems that allow a restore of the present data, but may make another restore fail.

    These are old holes in the WAL, old backups with unsafe block increments, misleading defaults of pgBackRest, a standby
    that cannot use the repository, and a leader that does not check it.
    """
    listing = f"pgctl backup list {shlex.quote(cluster.scope)}"
    for ordinal in Ordinal:
        state = cluster.backup.of(ordinal)
        for gap in state.gaps:
            evidence = "that was before the last backup, so only some earlier recovery targets are out of reach"
            remedy = f"wait until it expires by {repository.RETENTIONS[ordinal]}. `{listing}` shows what can be restored"
            yield Finding(ordinal.about(gap), evidence, remedy)
        if state.unsafe_until and not state.is_last_backup_unsafe:
            problem = ordinal.about(f"{state.unsafe_until} and some backups before it may not restore")
            yield Finding(problem, _UNSAFE_BLOCKS, f"wait until they expire by {repository.RETENTIONS[ordinal]}")
        if state.restore_options and not (state.displaced_by or state.repository_error):
            yield _plain_restore_finding(state, ordinal)
        for name, error in state.member_errors.items():
            remedy = "fix that on its host. Otherwise it cannot archive WAL when it becomes the leader"
            yield Finding(ordinal.about(f"{name} cannot use the repository"), error, remedy, name)
        unchecked_s = reading.now.timestamp() - state.checked_at
        leader_should_check = repository.location_in_use(cluster.settings, ordinal) and cluster.leader_member is not None
        if leader_should_check and state.checked_at and unchecked_s > _CHECK_OVERDUE_AFTER:
            text = ordinal.about("the leader does not check the repository")
            yield Finding(
                text,
                f"the last check was {show_duration(unchecked_s)} ago",
                "update the leader's agent, because only pgctl's agent takes backups",
            )


def expiring_keys(cluster: Cluster, reading: Reading, within: float = _KEY_URGENT_WITHIN) -> Iterator[Finding]:
    """Reports each shared access signature that expires within so many seconds."""
    for ordinal in Ordinal:
        state = cluster.backup.of(ordinal)
        remaining_s = state.key_expires_at - reading.now.timestamp()
        if repository.location_in_use(cluster.settings, ordinal) and state.key_expires_at and remaining_s < within:
            duration = show_duration(abs(remaining_s))
            when = f"expires in {duration}" if remaining_s > 0 else f"expired {duration} ago"
            second = " --second" if ordinal is Ordinal.SECOND else ""
            command = f"pgctl backup enable {shlex.join([state.repository, cluster.scope])}{second}"
            remedy = f"create a new signature, and run `{command}` with it, the passphrase and your other options"
            yield Finding(f"the shared access signature for {state.repository} {when}", "the signature says so", remedy)


def _plain_restore_finding(state: RepositoryState, ordinal: Ordinal) -> Finding:
    """Returns the finding that `pgbackrest restore`, run by hand, needs options to get this cluster's data."""
    evidence = "the newest backup is of another history"
    until = "backup"
    if state.restore_timeline:
        evidence = f"timeline {state.highest_timeline} in the repository is of another history"
        until = "switchover, which opens a higher timeline"
    remedy = f"give `pgbackrest restore` {state.restore_options} until the next {until}. pgctl's own restores need nothing"
    return Finding(ordinal.about("pgBackRest's defaults would not restore this cluster's data"), evidence, remedy)


def _base_backup_command(cluster: Cluster, reading: Reading) -> str:
    """Returns the command for a base backup: pg_basebackup if the archive is a directory, else the archive's own tool."""
    postgres = reading.host.postgres if reading.host else None
    leader = cluster.leader_member
    local_settings = postgres.local if postgres else {}
    directory = local_settings.get("backup_directory") or cluster.settings.postgresql.get("backup_directory")
    address = addresses.host_port(leader.conn_url or "") if leader else None
    if not directory or address is None:
        return "`pgbackrest --stanza=NAME backup`, or `barman backup SERVER`"
    role = (postgres.replication.username if postgres else "") or "ROLE"
    host, port = address
    words = ["pg_basebackup", "-h", host, "-p", str(port), "-U", role, "-c", "fast", "-D", f"{directory}/"]
    return f"{shlex.join(words)}$(date +%F)"


CHECKS = (
    Check("backup", Severity.WARNING, "The rows of a dropped table could not be restored.", needing_dcs(backup_problems),
          Impact.PROBLEM, after="archive"),
    Check("backup-key", Severity.WARNING, "With an expired signature the repository gets no WAL and no backups.",
          needing_dcs(expiring_keys), Impact.RISK, after="archive"),
    Check("backup-risk", Severity.WARNING, "Some restores would fail, now or after a failover.", needing_dcs(restore_risks),
          after="archive"),
)  # fmt: skip
