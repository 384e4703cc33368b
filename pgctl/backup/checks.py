"""The checks of the backups, for the verdict on a cluster and so for `pgctl doctor`. Pure."""

import shlex
from collections.abc import Iterator

from pgctl.backup import repository
from pgctl.model.features.backups import Ordinal, Problem, RepositoryState
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives.units import show_duration
from pgctl.verdict.checks import Check, Impact, needing_dcs
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading

_UNCHECKED_FOR = 3600.0
_KEY_URGENT_WITHIN = 3 * 86400
"""Seconds. A user delegation signature lasts a week at most. One that is renewed in time must not degrade the cluster."""
_TAKE_ONE = "take a backup with `pgctl backup now {scope}{second}`"
_REMEDIES = {
    "archiving": "fix the repository, and archiving resumes. The server's log says why it fails. Check it with `{listing}`",
    "backup": "fix the cause, and then run `pgctl backup now {scope}{second}`",
    "restore_test": "take a new backup with `pgctl backup now {scope}{second} --full`, and test it with "
    "`pgctl backup verify {scope}{second}`",
    "overdue": "run `{listing}`, and read in the agents' logs what it waits for. A restore test needs a streaming standby",
}
_CATCHES_UP = (
    "check the repository with `{listing}`. It catches up by itself once it answers, and the primary is not affected"
)
_UNUSABLE = (
    "mount or fix the repository, and check it with `{listing}`. If it was emptied or has new keys, backups resume with "
    "`pgctl backup enable {location} {scope}{second}` and your other options"
)
_DISPLACED = (
    "if this cluster is the service, run `pgctl backup enable{second} --take-over` with the repository. Otherwise enable "
    "another path, or run `pgctl backup disable {scope}{second}`"
)
_PARTNER_OWNS = "the partner was promoted, and `pgctl status {scope}` says what to do"


def backup_problems(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the archive's problems, as `list --check` does: first the leader's own, then those of the repositories."""
    evidence = f"{cluster.leader_name} reports this" if cluster.leader_name else "the last leader has reported this"
    leader = cluster.leader_member
    for place, text in enumerate(leader.archive_problems if leader is not None else ()):
        # A failing archiver is the leader's first problem, and no backup helps until it is fixed.
        is_archiver = _archiver_fails(cluster, reading) if place == 0 else False
        if repository.location_in_use(cluster.settings):
            yield _finding(Problem("" if is_archiver is False else "archiving", text), evidence, cluster)
        else:
            yield Finding(text, evidence, _own_archive_remedy(cluster, reading, is_archiver))
    for problem in cluster.backup.problems:
        yield _finding(problem, evidence, cluster)


def _finding(problem: Problem, evidence: str, cluster: Cluster) -> Finding:
    # To take the repository back from a promoted partner would resolve nothing.
    follows = (("pair-promoted", ""),) if cluster.backup.of(problem.ordinal).partner_term else ()
    return Finding(problem.text, evidence, _remedy(problem, cluster), follows=follows)


def repository_remedy(cluster: Cluster, ordinal: Ordinal) -> str:
    """Returns what to do about a repository that cannot be used."""
    return _remedy(Problem("repository", "", ordinal), cluster)


def _archiver_fails(cluster: Cluster, reading: Reading) -> bool | None:
    """Returns whether the last attempt of the leader's archiver has failed, or None if the leader does not say."""
    answer = reading.answer_by_name.get(cluster.leader_name or "")
    failure = answer.report.archive_failure if answer is not None else None
    return None if failure is None else bool(failure)


def _own_archive_remedy(cluster: Cluster, reading: Reading, archiver_fails: bool | None) -> str:
    show = reading.command("query", "-r", "leader", "-c", "SHOW archive_command")
    if archiver_fails:
        return f"fix archive_command. To see it, run `{show}`"
    backup = f"make a base backup: {_base_backup(cluster, reading)}"
    return backup if archiver_fails is False else f"make sure that archive_command works (`{show}` shows it). Then {backup}"


def _remedy(problem: Problem, cluster: Cluster) -> str:
    scope = shlex.quote(cluster.scope)
    is_second = problem.ordinal is Ordinal.SECOND
    remedy = _CATCHES_UP if is_second and problem.kind == "archiving" else _REMEDIES.get(problem.kind, _TAKE_ONE)
    state = cluster.backup.of(problem.ordinal)
    if state.displaced_by:
        remedy = _PARTNER_OWNS if state.partner_term else _DISPLACED
    elif state.repository_error or problem.kind == "repository":
        remedy = _UNUSABLE
    second = " --second" if is_second else ""
    return remedy.format(
        scope=scope, second=second, listing=f"pgctl backup list {scope}", location=shlex.quote(state.repository)
    )


def restore_risks(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports what does not keep the cluster from being restored as it is now."""
    listing = f"pgctl backup list {shlex.quote(cluster.scope)}"
    for ordinal in Ordinal:
        state = cluster.backup.of(ordinal)
        for gap in state.gaps:
            evidence = "that was before the last backup, so only some earlier recovery targets are out of reach"
            remedy = f"wait until it expires by {repository.RETENTIONS[ordinal]}. `{listing}` shows what can be restored"
            yield Finding(ordinal.about(gap), evidence, remedy)
        if state.restore_options and not (state.displaced_by or state.repository_error):
            yield _plain_restore(state, ordinal)
        for name, why in state.member_errors.items():
            remedy = "fix that on its host. Otherwise it cannot archive WAL when it becomes the leader"
            yield Finding(ordinal.about(f"{name} cannot use the repository"), why, remedy, name)
        unchecked = reading.now.timestamp() - state.checked_at
        is_expected = repository.location_in_use(cluster.settings, ordinal) and cluster.leader_member is not None
        if is_expected and state.checked_at and unchecked > _UNCHECKED_FOR:
            text = ordinal.about("the leader does not check the repository")
            yield Finding(
                text,
                f"the last check was {show_duration(unchecked)} ago",
                "update the leader's agent, because only pgctl's agent takes backups",
            )


def expiring_keys(cluster: Cluster, reading: Reading, within: float = _KEY_URGENT_WITHIN) -> Iterator[Finding]:
    """Reports each shared access signature that expires within so many seconds."""
    for ordinal in Ordinal:
        state = cluster.backup.of(ordinal)
        left = state.key_expires_at - reading.now.timestamp()
        if repository.location_in_use(cluster.settings, ordinal) and state.key_expires_at and left < within:
            when = f"expires in {show_duration(left)}" if left > 0 else f"expired {show_duration(-left)} ago"
            second = " --second" if ordinal is Ordinal.SECOND else ""
            command = f"pgctl backup enable {shlex.join([state.repository, cluster.scope])}{second}"
            remedy = f"create a new signature, and run `{command}` with it, the passphrase and your other options"
            yield Finding(f"the shared access signature for {state.repository} {when}", "the signature says so", remedy)


def _plain_restore(state: RepositoryState, ordinal: Ordinal) -> Finding:
    evidence = "the newest backup is of another history"
    until = "backup"
    if state.restore_timeline:
        evidence = f"timeline {state.highest_timeline} in the repository is of another history"
        until = "switchover, which opens a higher timeline"
    remedy = f"give `pgbackrest restore` {state.restore_options} until the next {until}. pgctl's own restores need nothing"
    return Finding(ordinal.about("pgBackRest's defaults would not restore this cluster's data"), evidence, remedy)


def _base_backup(cluster: Cluster, reading: Reading) -> str:
    """Returns the command for a base backup: pg_basebackup if the archive is a directory, else the archive's own tool."""
    postgres = reading.host and reading.host.postgres
    leader = cluster.leader_member
    own = postgres.local if postgres else {}
    directory = own.get("backup_directory") or cluster.settings.postgresql.get("backup_directory")
    place = addresses.host_port(leader.conn_url or "") if leader else None
    if not directory or place is None:
        return "`pgbackrest --stanza=NAME backup`, or `barman backup SERVER`"
    role = (postgres.replication.username if postgres else "") or "ROLE"
    words = ["pg_basebackup", "-h", place[0], "-p", str(place[1]), "-U", role, "-c", "fast", "-D", f"{directory}/"]
    return f"{shlex.join(words)}$(date +%F)"


CHECKS = (
    Check("backup", Severity.WARNING, "The rows of a dropped table could not be restored.", needing_dcs(backup_problems),
          Impact.PROBLEM, after="archive"),
    Check("backup-key", Severity.WARNING, "With an expired signature the repository gets no WAL and no backups.",
          needing_dcs(expiring_keys), Impact.RISK, after="archive"),
    Check("backup-risk", Severity.WARNING, "Some restores would fail, now or after a failover.", needing_dcs(restore_risks),
          after="archive"),
)  # fmt: skip
