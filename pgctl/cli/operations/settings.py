"""Changes the cluster-wide settings through the leader's agent, else through another agent, else in the DCS itself."""

from collections.abc import Mapping

from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import RequestOutcome
from pgctl.dcs.store import Rejected
from pgctl.model.cluster import Cluster
from pgctl.model.member import RejectedParameter
from pgctl.model.values import json_values, merge, postgresql_section
from pgctl.primitives.errors import OutcomeUnknown, PgctlError
from pgctl.rest import schema


def change(context: CommandContext, cluster: Cluster, patch: Mapping[str, object], action: str) -> str:
    """Merges `patch` into the settings. Returns a remark when it was written to the DCS itself.

    `action` is what Ctrl-C reports as requested. Raises PgctlError, OutcomeUnknown, StoreUnreachable.
    """
    context.sent_requests.append(action)
    result = member_operations.send_to_any(context, cluster, "PATCH", schema.CONFIG, patch)
    if result is None:
        return _write(context, cluster, patch, "no agent answered")
    if schema.ASKS_NO_LOGIN in result.text:
        return _write(context, cluster, patch, f"{result.member} has no restapi.authentication")
    if result.outcome is not RequestOutcome.DONE:
        raise PgctlError(f"{result.member} refused", detail=result.text)
    return ""


def rejected_parameters(
    context: CommandContext, cluster: Cluster, stored: Mapping[str, object], changed: Mapping[str, object]
) -> tuple[str, ...]:
    """Returns a sentence for each changed parameter that a member's server would reject. Warns if no agent checks them."""
    sections = [json_values.fields(document.get("postgresql")) for document in (stored, changed)]
    parameters = postgresql_section.changed_parameters(*sections) | postgresql_section.changed_rules(*sections)
    if not parameters:
        return ()
    results = member_operations.send(context, cluster.members, "POST", schema.CONFIG, {"postgresql": parameters}, 5.0)
    members_of: dict[RejectedParameter, list[str]] = {}
    answers = 0
    for result in results:
        rejected = schema.read_rejected(result.body)
        answers += rejected is not None
        for each in rejected or ():
            members_of.setdefault(each, []).append(result.member)
    sentences = [
        f"{each}" if len(names) == answers else f"{each} (on {', '.join(names)})" for each, names in members_of.items()
    ]
    if not answers:
        patroni = any(result.status == 501 for result in results)
        refusals = [result.text for result in results if result.status]
        why = "they run Patroni" if patroni else next(iter(refusals), "no agent answered")
        context.warn(f"the members did not check whether their servers can take these parameters: {why}")
    return tuple(sentences)


def _write(context: CommandContext, cluster: Cluster, patch: Mapping[str, object], why: str) -> str:
    if cluster.config is None:  # the patch would become all settings, and replace the members' copies
        raise PgctlError(f"the DCS has no settings, and {why}", hint="Start an agent: each member keeps a copy of them.")
    document, _ = merge.patch_settings(cluster.config, dict(patch))
    written = context.store(cluster.scope).write_config(document, expect=cluster.revision("config"), budget=context.budget())
    if isinstance(written, Rejected):
        raise OutcomeUnknown(
            "another user changed the settings meanwhile",
            hint="An agent may have made this change all the same: `pgctl show-config` shows it.",
        )
    return f"{why}: written to the DCS itself"
