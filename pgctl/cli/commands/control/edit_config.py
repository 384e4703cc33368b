"""`pgctl edit-config`: change the cluster-wide settings, in an editor or by options."""

import difflib
import shlex
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import click
from click.shell_completion import CompletionItem

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.operations.settings_operations import ParameterCheck, Restarts
from pgctl.cli.output import formats, prompt
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.config import load, typed_settings, yaml_text
from pgctl.dcs.store import Rejected
from pgctl.model.failover import sync_eligibility
from pgctl.model.overview import acting_leader, agent_advice
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.settings import config_owners, parameter_names, postgresql_section, settings_document, settings_table
from pgctl.model.settings.config_owners import Change
from pgctl.model.stored import membership, settings_events
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import merge
from pgctl.primitives.errors import ConfigError, PgctlError, UsageError
from pgctl.primitives.units import Seconds, show_list

_NOT_AWAITED = "Each running agent now applies the change; this command does not wait for that."


def parse_settings(context: CommandContext, text: str, source: str) -> dict[str, object]:
    """Parses settings in YAML, and warns of repeated keys. Raises ConfigError with the line and the column."""
    repeated_keys: list[yaml_text.Repeated] = []
    try:
        value = typed_settings.read(text, repeated=repeated_keys)
    except ValueError as error:
        raise ConfigError(f"{source} is not valid YAML", detail=str(error)) from error
    context.warn(*(f"{key.key_path} {key.warning(source)}" for key in repeated_keys))
    if not isinstance(value, dict):
        raise ConfigError(f"{source} is {'empty' if value is None else 'not a mapping of names to values'}")
    return value


def assign(stored: Mapping[str, object], assignment: str) -> dict[str, object]:
    """Applies `a.b=value`, where null deletes. A name below postgresql.parameters may have dots. Raises ConfigError."""
    dotted_path, separator, text = assignment.partition("=")
    if not separator or not dotted_path.strip():
        raise ConfigError(f'--set needs path=value, not "{assignment}"')
    path = tuple(dotted_path.strip().split("."))
    try:
        if typed_settings.is_parameter(path):
            # The first two parts are `postgresql` and `parameters`. The rest is one name, such as
            # `auto_explain.log_analyze`.
            path = (*path[:2], ".".join(path[2:]))
            value = typed_settings.read_parameter(text, path)
        else:
            value = typed_settings.read(text, path)
    except ValueError as error:
        raise ConfigError(f"the value of {dotted_path.strip()} is not valid YAML", detail=str(error)) from error
    return _with_value(stored, path, value)


def _with_value(mapping: Mapping[str, object], path: Sequence[str], value: object) -> dict[str, object]:
    """Returns a copy with `value` at `path`. None deletes the value, and any section that this leaves empty."""
    name, *inner_path = path
    if inner_path:
        section = mapping.get(name)
        value = _with_value(section if isinstance(section, Mapping) else {}, inner_path, value) or None
    if value is None:
        return {key: old_value for key, old_value in mapping.items() if key != name}
    return {**mapping, name: value}


def new_errors(before: Mapping[str, object], after: Mapping[str, object]) -> tuple[str, ...]:
    """Returns the errors that `before` did not have, so that one error can be fixed while another remains."""
    old_errors = set(settings_document.errors(before))
    return tuple(error for error in settings_document.errors(after) if error not in old_errors)


def _errors_that_block_writes(cluster: Cluster, changed: Mapping[str, object]) -> tuple[str, ...]:
    """Returns an error if the changed settings about sites would leave no standby that may be synchronous.

    In strict synchronous mode that blocks all writes. It is no error if the present settings have the same effect.
    """
    leader = cluster.leader_name
    if leader is None or sync_eligibility.why_sites_leave_no_standby(cluster, leader):
        return ()
    new_settings, _ = settings_document.read(changed, cluster.settings)
    problem = sync_eligibility.why_sites_leave_no_standby(cluster._replace(settings=new_settings), leader)
    return (f"the primary {leader} {problem}",) if problem else ()


def diff(before: Mapping[str, object], after: Mapping[str, object]) -> str:
    """Returns a unified diff of the settings, as YAML with sorted keys. It is empty if nothing has changed."""

    def yaml_lines(config: Mapping[str, object]) -> list[str]:
        return formats.to_yaml(config, sort=True).splitlines(keepends=True) if config else []

    return "".join(difflib.unified_diff(yaml_lines(before), yaml_lines(after), "stored", "new"))


def _offer_settings(_ctx: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Offers `name=` for each cluster-wide setting, with its meaning. Keys of the local file (scope "L") are left out."""
    meanings = {row.name: row.meaning for row in settings_table.TABLE if row.name != "postgresql"}
    meanings |= {f"postgresql.{key.name}": key.meaning for key in postgresql_section.TABLE if key.scope != "L"}
    return [CompletionItem(f"{name}=", help=meaning) for name, meaning in meanings.items() if name.startswith(incomplete)]


def _offer_parameters(_ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Offers `name=` for each parameter of the server."""
    return [f"{name}=" for name in parameter_names.NAMES if f"{name}=".startswith(incomplete)]


@options.command("edit-config")
@options.cluster
@click.option("-q", "--quiet", is_flag=True, help="Do not show the difference.")
@click.option(
    "-s",
    "--set",
    "assignments",
    multiple=True,
    metavar="PATH=VALUE",
    help="Set one value; null deletes it.",
    shell_complete=_offer_settings,
)
@click.option(
    "-p",
    "--pg",
    "parameters",
    multiple=True,
    metavar="NAME=VALUE",
    help="Set one PostgreSQL parameter to this text; null deletes it.",
    shell_complete=_offer_parameters,
)
@click.option("--apply", metavar="FILE", help="Merge a YAML file; null deletes a value.  [-: stdin]")
@click.option("--replace", metavar="FILE", help="Replace all settings by a YAML file.  [-: stdin]")
@click.option(
    "--force",
    is_flag=True,
    help="Do not ask, and store values even if they are unknown, out of range, rejected by a server, or unchecked.",
)
@options.yes
def edit_config(
    context: CommandContext,
    cluster: str | None,
    quiet: bool,
    assignments: tuple[str, ...],
    parameters: tuple[str, ...],
    apply: str | None,
    replace: str | None,
    force: bool,
) -> CommandOutput:
    """Change the cluster-wide settings.

    Without --set, --pg, --apply or --replace the command opens the settings in $EDITOR. For example: `pgctl edit-config
    --set loop_wait=5 --pg work_mem=8MB`.

    Exits with status 0 once the DCS has stored the settings, and each member that needs a restart for them reports it as
    pending. A warning names the members that have not done so in time. The command restarts nothing, and does not wait
    until the other changes are in effect.
    """
    replacement = _read_document(context, replace) if replace else None
    patch = _read_document(context, apply) if apply else None
    context.require_dcs()
    first_reading = context.read_cluster(cluster)
    if first_reading.config is None and replacement is None:
        raise PgctlError(f"{first_reading.scope} has no settings in the DCS", hint="Write them all with --replace FILE.")
    context.warn(*acting_leader.settings_warnings(first_reading))
    has_edit_options = bool(assignments or parameters) or patch is not None or replacement is not None
    editor_text = None if has_edit_options else _open_editor(first_reading.config or {})

    def propose() -> Proposal[_Edit]:
        current = context.read_cluster(first_reading.scope)
        # A whole document would undo the other user's change, but single values can be set in the new settings too.
        if (edited is not None or replacement is not None) and current.config != first_reading.config:
            raise _changed_meanwhile_error()
        new_config = edited
        if new_config is None:
            new_config = apply_edits(current.config or {}, assignments, parameters, apply=patch, replace=replacement)
        change_kind = Change.EDIT if replacement is None else Change.REPLACEMENT
        # Some keys belong to the agents, such as those of a pair of clusters. This refuses a change to them.
        permitted = config_owners.permitted_document(
            current.config, settings_document.plain_numbers(new_config), change_kind
        )
        return _check_edit(context, first_reading, current, permitted, quiet=quiet, force=force)

    try:
        edited = None if editor_text is None else parse_settings(context, editor_text, "the edited text")
        return _store(context, consent.obtain(context, propose, force=force, ask=_ask_to_store))
    except PgctlError as error:
        if editor_text is not None:
            error.hint = f"{error.hint} Your text is kept in {_save_to_temporary_file(editor_text)}.".strip()
        raise


def _open_editor(stored: Mapping[str, object]) -> str:
    """Returns the edited text. Raises PgctlError when there is no terminal, or the editor fails."""
    if not sys.stdin.isatty() or not sys.stdout.isatty():
        raise UsageError("there is no terminal to edit on", hint="Use --set, --pg, --apply or --replace.")
    editor = load.environment().get("EDITOR") or load.environment().get("VISUAL") or None
    text = formats.to_yaml(stored, sort=True)
    edited = click.edit(text, editor=editor, extension=".yaml")
    return text if edited is None else edited  # None: the user has not saved the file


def _save_to_temporary_file(text: str) -> str:
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", prefix="pgctl-config-", suffix=".yaml", delete=False) as file:
        file.write(text)
    return file.name


def apply_edits(
    stored: Mapping[str, object],
    assignments: Sequence[str],
    parameters: Sequence[str],
    apply: Mapping[str, object] | None,
    replace: Mapping[str, object] | None,
) -> dict[str, object]:
    """Applies the edits in this order: replace, apply, set, parameters. Raises ConfigError, UsageError."""
    changed = dict(stored if replace is None else replace)
    if apply:
        changed, _ = merge.patch_settings(changed, apply)
    for assignment in assignments:
        changed = assign(changed, assignment)
    for assignment in parameters:
        if "=" not in assignment:
            raise UsageError(f'--pg needs name=value, not "{assignment}"')
        changed = assign(changed, f"postgresql.parameters.{assignment}")
    return changed


def _read_document(context: CommandContext, path: str) -> dict[str, object]:
    text = options.read_file(path)
    return parse_settings(context, text, "stdin" if path == "-" else path)


class _Edit(NamedTuple):
    """The settings that are to replace those of `cluster`, and what its members say about them."""

    cluster: Cluster
    config: Mapping[str, object]
    check: ParameterCheck = ParameterCheck((), {})

    @property
    def changes_nothing(self) -> bool:
        return merge.equal_as_text(self.cluster.config or {}, self.config)


def _check_edit(
    context: CommandContext,
    first_reading: Cluster,
    cluster: Cluster,
    new_config: Mapping[str, object],
    *,
    quiet: bool,
    force: bool,
) -> Proposal[_Edit]:
    """Checks the changed settings, and returns their difference with the question. Raises PgctlError."""
    stored = cluster.config or {}
    if not new_config and stored and agent_advice.PATRONI in agent_advice.programs(cluster):
        new_config = dict(settings_operations.IN_PLACE_OF_NO_SETTINGS)
    edit = _Edit(cluster, new_config)
    if edit.changes_nothing:
        return Proposal(Announcement("change of the settings"), edit)
    context.store(cluster.scope).config_text(new_config)  # refuses oversized settings before the diff
    check = settings_operations.check_parameters(context, cluster, stored, new_config)
    errors = (*new_errors(stored, new_config), *_errors_that_block_writes(cluster, new_config), *check.rejected)
    shows_difference = not quiet and context.output_format is Format.PRETTY
    steps = (diff(stored, new_config).rstrip("\n"),) if shows_difference else ()
    if errors or force:  # no question follows, which would show the difference
        context.print_message(*steps)
    if errors and not force:
        raise PgctlError(
            "nothing was stored", detail="; ".join(errors), hint="Correct it, or use --force to store it anyway."
        )
    if check.unchecked is not None and not force:
        raise PgctlError(
            "nothing was stored", detail=check.unchecked, hint="Try again, or use --force to store it without the check."
        )
    overrides = (
        f"{override.name} is overridden on {show_list(members)}: {override.reason}"
        for override, members in check.overridden.items()
    )
    changed_names = _changed_names(stored, new_config)
    changed_by_others = _changed_names(first_reading.config or {}, stored)
    announcement = Announcement(
        "change of the settings",
        steps,
        question="Store these settings?",
        warnings=(*errors, *filter(None, [check.unchecked]), *overrides, *_ttl_warnings(context, cluster, new_config)),
        costs=(
            *(Cost(f"a change of {name}") for name in changed_names),
            *(Cost(f"the loss of another user's change of {name}") for name in changed_names if name in changed_by_others),
        ),
    )
    return Proposal(announcement, edit._replace(check=check))


def _ttl_warnings(context: CommandContext, cluster: Cluster, new_config: Mapping[str, object]) -> Iterator[str]:
    """Yields a warning if the ttl changes to one that the DCS does not keep to."""
    new_settings, _ = settings_document.read(new_config, cluster.settings)
    if new_settings.ttl == cluster.settings.ttl:
        return
    if warning := context.store(cluster.scope).ttl_warning(Seconds(new_settings.ttl), budget=context.budget()):
        yield warning


def _changed_names(before: Mapping[str, object], after: Mapping[str, object]) -> list[str]:
    return [description.partition(" ")[0] for description in settings_events.changed_settings(before, after)]


def _ask_to_store(context: CommandContext, announcement: Announcement) -> None:
    context.print_message(*announcement.lines)
    context.warn(*announcement.warnings)
    prompt.confirm(announcement.question, "Use --yes to go ahead without confirmation.")


def _changed_meanwhile_error() -> PgctlError:
    return PgctlError(
        "nothing was stored: another user changed the settings meanwhile",
        hint="Run the command again: it starts from the settings as they are now.",
    )


def _store(context: CommandContext, edit: _Edit) -> CommandOutput:
    """Writes the settings to the DCS, and waits until the members that need a restart report it as pending."""
    cluster, new_config, check = edit
    if edit.changes_nothing:
        return render(cluster, new_config, check._replace(restarts=_pending_restarts(cluster)), changed=False)
    with context.outbox.requesting(settings_operations.change_of_settings("the change of the settings")):
        written = context.store(cluster.scope).change_config(cluster, new_config, Change.EDIT, budget=context.budget())
    if isinstance(written, Rejected):
        raise _changed_meanwhile_error()
    if not check.rejected:  # a value that a server rejects never becomes pending
        check = check._replace(restarts=settings_operations.await_pending_restarts(context, cluster, check))
    elif any(check.restarts.values()):
        context.warn("pending restarts were not awaited, because a value is rejected: check `pgctl list` before you restart")
    return render(cluster, new_config, check, changed=True)


def _pending_restarts(cluster: Cluster) -> Restarts:
    """Returns the restarts that earlier changes still need. It is None for a member that is silent, or names no reason."""
    pending = {
        member.name: tuple(reason.name for reason in member.pending_restart_reason) or None
        for member in sorted(cluster.members, key=lambda member: member.name)
        if member.pending_restart
    }
    return pending | dict.fromkeys(membership.silent_members(cluster))


def render(
    cluster: Cluster, config: Mapping[str, object], parameter_check: ParameterCheck, *, changed: bool
) -> CommandOutput:
    """Returns the result. In `needs_restart`, null stands for a member that did not say whether it needs a restart."""
    restarts = parameter_check.restarts
    has_news = changed or any(restarts.values())
    opening = "Stored." if changed else "Not changed."
    line = " ".join((opening, *_describe_restarts(cluster.scope, restarts))) if has_news else "Not changed"
    all_need_restart = bool(restarts) and all(restarts.values())  # then the command has waited for every member
    # A member has the parameters for which it needs a restart, () if it needs none, or None if it did not say.
    needs_restart = {member: names for member, names in restarts.items() if names != ()}
    overridden = [
        {**override._asdict(), "members": list(members)} for override, members in parameter_check.overridden.items()
    ]
    value = {"cluster": cluster.scope, "changed": changed, "config": config}
    return CommandOutput(
        (line, _NOT_AWAITED) if changed and not all_need_restart else (line,),
        Table(("Cluster", "Changed"), ((cluster.scope, str(changed).lower()),)),
        {**value, "needs_restart": needs_restart, "overridden": overridden},
    )


def _describe_restarts(scope: str, restarts: Restarts) -> Iterator[str]:
    """Yields sentences that say which members need a restart for the change, and of which members that is unknown."""
    members_by_parameters: dict[tuple[str, ...], list[str]] = {}
    for member, parameters in restarts.items():
        if parameters:
            members_by_parameters.setdefault(parameters, []).append(member)
    for parameters, members in members_by_parameters.items():
        yield f"{show_list(members)} {'needs' if len(members) == 1 else 'need'} a restart for {show_list(parameters)}."
    # None means that the member did not say, and () that it needs no restart.
    unknown = [member for member, parameters in restarts.items() if parameters is None]
    unaffected = [member for member, parameters in restarts.items() if parameters == ()]
    if members_by_parameters:
        yield f"Run `pgctl restart {shlex.quote(scope)} --pending` when it suits you."
    elif not unknown:
        yield "No member needs a restart for this change."
    elif unaffected:
        yield f"No restart is needed on {show_list(unaffected)}."
    if unknown:
        yield f"{show_list(unknown)} did not say whether a restart is needed. `pgctl list` shows pending restarts."
