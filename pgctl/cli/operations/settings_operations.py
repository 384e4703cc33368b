"""Changes the cluster-wide settings through the leader's agent, else through another agent, else in the DCS itself.

An agent merges a patch into the settings as they are then, and a list in a patch replaces the stored one. So a value that is
derived from the settings, such as a list with one more entry, is stored by `update`: a patch could undo somebody's change.
"""

from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from pgctl.cli import target
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Detail, Observation, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.dcs.store import Rejected
from pgctl.model.members.member import Member, RejectedParameter
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.server_config import OverriddenSetting
from pgctl.model.settings import config_owners, parameter_names, postgresql_section
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values, merge
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import show_list
from pgctl.rest import operations

_REPORT_TIMEOUT = 5.0
"""Seconds for an agent that has read new parameters to check them, reload its server, and report."""
_LATE_WRITE_TIMEOUT = 3.0
"""Seconds for a write whose answer was lost to show in the DCS."""
_STATUSES_OF_KNOWN_REQUEST = (200, 403, 503)
"""An agent that knows the requests for pause and resume answers them with one of these HTTP statuses."""

IN_PLACE_OF_NO_SETTINGS: Mapping[str, object] = MappingProxyType({"pause": False})
"""Patroni takes empty settings for lost ones, and writes its own copy back. So they are never left empty."""

DeriveSettings = Callable[[Cluster], Mapping[str, object]]
"""Returns all settings as they are to be. For a cluster that has the change already, it returns them as they are."""
Restarts = Mapping[str, tuple[str, ...] | None]
"""For each member, the changed parameters that need a restart of its server. It is None if the member did not say."""
MembersByOverride = Mapping[OverriddenSetting, Sequence[str]]
"""For each value that does not take effect as it is written, the members on which that is so."""


class ParameterCheck(NamedTuple):
    """What the members say about a change of parameters. `rejected` has a sentence for each value that a server rejects."""

    rejected: tuple[str, ...]
    restarts: Restarts
    overridden: MembersByOverride = MappingProxyType({})
    likely_restarts: Restarts = MappingProxyType({})
    """For each member that runs Patroni and so cannot say, the changed parameters that usually need a restart."""
    unchecked: str | None = None
    """Says so if agents were asked to check the new values, and none has finished that."""


def change_of_settings(title: str) -> Change:
    return Change(title, advice="`pgctl show-config` shows whether it was stored.")


def change(context: CommandContext, cluster: Cluster, patch: Mapping[str, object], title: str) -> str:
    """Merges `patch` into the settings. Returns "" if an agent did that, or a remark if it was written to the DCS itself.

    `title` names the change for the command's ending, such as "the change of pg_hba". Raises PgctlError and
    StoreUnreachable if it was not made, and OutcomeUnknown if it may have been.
    """
    with context.outbox.carrying_out(change_of_settings(title)):
        return store(context, cluster, patch)


def store(context: CommandContext, cluster: Cluster, patch: Mapping[str, object]) -> str:
    """Merges `patch` into the settings, for a change that the caller encloses. Returns and raises as `change`."""
    if cluster.config and not merge.patch_settings(cluster.config, dict(patch))[0]:
        patch = {**patch, **IN_PLACE_OF_NO_SETTINGS}
    try:
        return _send_patch(context, cluster, patch)
    except OutcomeUnknown:
        if not is_stored_after_all(context, cluster, patch):
            raise
        return ""


def update(
    context: CommandContext,
    cluster: Cluster,
    derive_settings: DeriveSettings,
    kind: config_owners.Change = config_owners.Change.EDIT,
) -> None:
    """Stores the settings that `derive_settings` returns for the cluster, if they differ. Raises PgctlError.

    The write is a compare-and-set in the DCS itself. If somebody else has changed the settings since `cluster` was read,
    they are read and derived again.
    """
    deadline = context.deadline()
    while (document := derive_settings(cluster)) != cluster.config:
        try:
            result = context.store(cluster.scope).change_config(cluster, document, kind, budget=context.budget())
        except OutcomeUnknown:
            if _await_late_write(context, cluster, derive_settings):
                return
            raise
        if not isinstance(result, Rejected):
            return
        if context.clock.now() > deadline:
            raise RequestRefused("the settings were not stored", detail=result.reason, hint="Run the same command again.")
        cluster = context.read_keys(cluster.scope, event_history=False)


def require_settings(cluster: Cluster) -> Mapping[str, object]:
    """Returns the document of the cluster-wide settings. Raises ConfigError if the DCS has none."""
    if cluster.config is None:
        raise ConfigError("the DCS has no settings of the cluster", hint="The leader's agent writes them.")
    return cluster.config


def with_patch(cluster: Cluster, patch: Mapping[str, object]) -> Mapping[str, object]:
    """Returns the cluster's settings with `patch` merged into them. Raises ConfigError if the DCS has none."""
    document, _ = merge.patch_settings(require_settings(cluster), patch)
    return document


def is_stored_after_all(context: CommandContext, before: Cluster, patch: Mapping[str, object]) -> bool:
    """Waits a little for a patch whose answer was lost, and returns whether the settings have it."""
    return _await_late_write(context, before, lambda latest: with_patch(latest, patch))


def _await_late_write(context: CommandContext, before: Cluster, derive_settings: DeriveSettings) -> bool:
    def is_stored(seen: Observation) -> Wait | bool:
        config = seen.keys.config
        if seen.store_error is None and config is not None and derive_settings(seen.keys) == config:
            return True
        return seen.wait_for_details("settings", "the change is not confirmed", _LATE_WRITE_TIMEOUT) or False

    return Runner(context, before).wait(is_stored, Detail.KEYS)


def _send_patch(context: CommandContext, cluster: Cluster, patch: Mapping[str, object]) -> str:
    """Sends the patch to an agent, or else writes it to the DCS. Returns and raises as `change` does."""
    result = member_operations.send_to_any(context, cluster, operations.PATCH_SETTINGS, patch)
    if result is not None and result.status == 403 and patch.keys() == {"pause"}:
        # An account with an operator's rights may not change settings. But it may use the requests for pause and resume.
        operation = operations.PAUSE if patch["pause"] else operations.RESUME
        operator_result = member_operations.send_to_any(context, cluster, operation, None)
        if operator_result is not None and operator_result.status in _STATUSES_OF_KNOWN_REQUEST:
            result = operator_result
    if result is None:
        return write(context, cluster, patch, why=member_operations.NO_AGENT)
    # An agent without a login refuses dangerous settings from other hosts. Whoever can write to the DCS may still set them.
    if result.answer is ApiAnswer.ASKS_NO_LOGIN:
        return write(context, cluster, patch, why=f"{result.member} has no restapi.authentication")
    if result.outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown(f"{result.member} has not confirmed the change", detail=result.text)
    if result.outcome is not Outcome.DONE:
        raise PgctlError(f"{result.member} refused", detail=result.text)
    return ""


def check_parameters(
    context: CommandContext, cluster: Cluster, stored: Mapping[str, object], changed: Mapping[str, object]
) -> ParameterCheck:
    """Asks all members what the changed parameters would do to their servers. Warns of agents that do not check them."""
    old_section = json_values.fields(stored.get("postgresql"))
    new_section = json_values.fields(changed.get("postgresql"))
    # `new_values` has what a server could reject: added or changed parameters, and lines of pg_hba.conf.
    new_values = postgresql_section.changed_parameters(old_section, new_section)
    new_values = new_values | postgresql_section.changed_rules(old_section, new_section)
    # `parameter_patch` has what could need a restart, and so includes the parameters that are removed.
    parameter_patch = postgresql_section.parameter_patch(old_section, new_section)
    # The agents get only what has changed in the section `postgresql`, and say what that would do to their servers.
    patch = postgresql_section.changed_keys(old_section, new_section) | new_values | parameter_patch
    if not patch:
        return ParameterCheck(rejected=(), restarts={})
    results = member_operations.send(context, cluster.members, operations.CHECK_SETTINGS, {"postgresql": patch}, timeout=5.0)
    checks = {result.member: check for result in results if (check := result.read(operations.CHECK_SETTINGS))}
    needs_restart = {name: check.needs_restart for name, check in checks.items()}
    restarts = {name: needs_restart.get(name) for name in sorted(target.member_names(cluster))} if parameter_patch else {}
    overridden: dict[OverriddenSetting, list[str]] = {}
    for name, check in sorted(checks.items()):
        for setting in check.overridden:
            overridden.setdefault(setting, []).append(name)
    rejected = _describe_rejections(results) if new_values else ()
    unchecked = _report_missing_checks(context, results) if new_values else None
    changed_names = json_values.fields(parameter_patch.get("parameters"))
    set_at_start = tuple(name for name in changed_names if name.lower() in parameter_names.SET_AT_START)
    likely_restarts = {result.member: set_at_start for result in results if result.is_not_implemented}
    return ParameterCheck(rejected, restarts, overridden, likely_restarts, unchecked)


def await_pending_restarts(context: CommandContext, cluster: Cluster, check: ParameterCheck) -> Restarts:
    """Waits until the members report the restarts that a stored change needs, and warns of those that do not.

    `pgctl restart --pending` relies on these reports. If a script ran it at once, it would skip a member that is late.
    Returns the restarts of `check`, with those that members of Patroni have reported.
    """
    restarts = dict(check.restarts)
    awaited = {name: parameters for name, parameters in {**restarts, **check.likely_restarts}.items() if parameters}
    if not awaited:
        return restarts

    def why_not_reported(current: Cluster) -> str | None:
        """Removes the members that have reported from `awaited`, and names those that are left."""
        for member in current.members:
            pending = _pending_among(member, awaited.get(member.name, ()))
            # A parameter that was only likely to need a restart may already have its new value.
            if pending and (pending == awaited[member.name] or member.name in check.likely_restarts):
                restarts[member.name] = pending
                del awaited[member.name]
        return f"no pending restart shows for {show_list(sorted(awaited))}" if awaited else None

    Runner(context, cluster).wait_until(why_not_reported, cluster.settings.loop_wait + _REPORT_TIMEOUT)
    if awaited:
        context.warn(f"no pending restart shows for {show_list(sorted(awaited))} yet: check `pgctl list` before you restart")
    return restarts


def _pending_among(member: Member, parameters: Sequence[str]) -> tuple[str, ...]:
    """Returns those of the parameters for which a restart is pending. It may be pending only for an earlier change."""
    reasons = {reason.name.lower() for reason in member.pending_restart_reason}
    # A member that does not name its pending parameters counts as soon as any restart is pending.
    return tuple(name for name in parameters if member.pending_restart and (not reasons or name.lower() in reasons))


def _describe_rejections(results: Sequence[MemberResult]) -> tuple[str, ...]:
    """Returns a sentence for each parameter that a member's server would reject."""
    members_by_rejection: dict[RejectedParameter, list[str]] = {}
    answer_count = 0
    for result in results:
        check = result.read(operations.CHECK_SETTINGS)
        if check is None:
            continue
        answer_count += 1
        for rejection in check.rejected:
            members_by_rejection.setdefault(rejection, []).append(result.member)
    sentences = []
    for rejection, names in members_by_rejection.items():
        where = "" if len(names) == answer_count else f" (on {', '.join(names)})"
        consequence = f"; if it is stored, {rejection.consequence}" if rejection.used else ""
        sentences.append(f"{rejection}{where}{consequence}")
    return tuple(sentences)


def _report_missing_checks(context: CommandContext, results: Sequence[MemberResult]) -> str | None:
    """Returns why nothing is known of the new values if checks have failed or timed out, and none has ended. Else it warns.

    Members that cannot check at all are no reason to refuse: they run Patroni, or the change is to get them running again.
    """
    unfinished = [each for each in results if each.outcome is Outcome.FAILED and not each.is_unsupported]
    reasons = "; ".join(f"{each.member}: {each.text}" for each in unfinished)
    if any(result.read(operations.CHECK_SETTINGS) is not None for result in results):
        if unfinished:
            context.warn(f"not every member has checked whether its server can take these parameters ({reasons})")
        return None
    if unfinished:
        return f"no member has finished its check of these parameters ({reasons})"
    runs_patroni = any(result.is_not_implemented for result in results)
    refusals = [result.text for result in results if result.status]
    why = "they run Patroni" if runs_patroni else next(iter(refusals), "no agent answered")
    context.warn(f"the members did not check whether their servers can take these parameters: {why}")
    return None


def write(context: CommandContext, cluster: Cluster, patch: Mapping[str, object], why: str) -> str:
    """Merges `patch` into the settings in the DCS itself. Returns a remark for the user, with `why` no agent did it."""
    if cluster.config is None:  # the patch would become all settings, and replace the members' copies
        raise PgctlError(f"the DCS has no settings, and {why}", hint="Start an agent: each member keeps a copy of them.")
    document, _ = merge.patch_settings(cluster.config, dict(patch))
    kind = config_owners.kind_of_patch(patch)
    write_outcome = context.store(cluster.scope).change_config(cluster, document, kind, budget=context.budget())
    if isinstance(write_outcome, Rejected):
        raise PgctlError("nothing was changed: another user changed the settings meanwhile", hint="Run the command again.")
    return f"{why}: written to the DCS itself"
