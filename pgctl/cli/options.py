"""Options and arguments that several commands share."""

import sys
from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any, TypeVar

import click

from pgctl.cli import choices, command_table
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import Format
from pgctl.cli.parameter_types import PATH
from pgctl.cli.parameter_types import Duration as Duration
from pgctl.config import privileges, text_files
from pgctl.primitives.errors import PgctlError, UsageError

F = TypeVar("F", bound=Callable[..., Any])
ROLES = ("leader", "primary", "standby-leader", "replica", "standby", "any")
_READ_ONLY_COMMANDS = frozenset({"status", "list", "topology", "history", "doctor", "explain", "show-config", "version"})
"""In these commands an empty value can do no harm, and stands for the default."""
_REPORTS = _READ_ONLY_COMMANDS | {"may-reboot", "dsn", "psql", "haproxy"}
_MAY_BE_EMPTY = frozenset({"delimiter", "username", "dbname"})
"""An empty delimiter is a value, and libpq takes an empty user or database for the default."""


def _set_format(ctx: click.Context, _: click.Parameter, value: str | None) -> None:
    """Sets the format before the command runs, so that errors and progress stay out of machine-readable output."""
    if value is not None:
        ctx.obj.output_format = Format.YAML if value == "yml" else Format(value)


def output_format(default: str = "pretty", name: str = "-f") -> Callable[[F], F]:
    """Adds `--format`. Its short form is `name`, or there is none if that is empty."""
    option_names = (name, "--format") if name else ("--format",)
    return click.option(
        *option_names,
        "output_format",
        type=click.Choice(["pretty", "tsv", "json", "yaml", "yml"]),
        default=default,
        callback=_set_format,
        expose_value=False,
        is_eager=True,
        show_default=True,
        help="Output format.",
    )


class _Command(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Tells the context what kind of command runs. That comes first, because a wrong option ends the command too."""
        if isinstance(ctx.obj, CommandContext):
            ctx.obj.is_change = command_table.changes_something(self.name or "")
        return super().parse_args(ctx, args)


def command(name: str, *, formatted: bool = True) -> Callable[[Callable[..., Any]], click.Command]:
    """Makes a click command of a function, whose first argument is then the `CommandContext`.

    It adds the hidden `--group` and `-c`, and `-f` if the output is `formatted`. It refuses empty values, except under the
    name `patronictl`, where the context may ask for missing parameters. Tab completes file names for each option that takes
    a FILE or a PATH.
    """

    def decorate(function: Callable[..., Any]) -> click.Command:
        @wraps(function)
        def run(**parameters: Any) -> Any:
            context: CommandContext = click.get_current_context().obj
            context.is_report = name in _REPORTS
            if not context.is_patronictl and name not in _READ_ONLY_COMMANDS:
                _refuse_empty_values(click.get_current_context())
            # `everything` is the parameter of --all, and `patterns` that of --match.
            has_fleet_option = parameters.get("everything") or parameters.get("patterns")
            if has_fleet_option:  # patronictl has no --all or --match, so there are no questions or answers to imitate
                return function(context, **parameters)
            if context.excluded_patterns:
                raise UsageError("--exclude needs --all or --match")
            return function(context, **context.complete_parameters(name, parameters))

        click_command = _add_config_file_option(click.command(name, cls=_Command)(run))
        for parameter in click_command.params:
            if parameter.metavar in ("FILE", "PATH") and parameter.type is click.STRING:
                parameter.type = PATH
        if formatted:
            click_command = output_format()(click_command)
        return group(click_command)

    return decorate


def _refuse_empty_values(ctx: click.Context) -> None:
    """Raises UsageError for an empty value, as from an unset shell variable.

    Taking it for the default would be dangerous, because that may mean "now" or "all members".
    """
    values_by_name = {**ctx.obj.options._asdict(), **ctx.params}
    for parameter in (*ctx.command.params, *ctx.find_root().command.params):
        value = values_by_name.get(parameter.name)
        values = value if isinstance(value, tuple) else (value,)
        has_empty_value = any(isinstance(item, str) and not item.strip() for item in values)
        if has_empty_value and parameter.name not in _MAY_BE_EMPTY:
            name = next((option for option in parameter.opts if option.startswith("--")), "an argument")
            raise UsageError(f"{name} is empty", hint="Is a shell variable not set? For the default, leave it out.")


def _refuse_groups(_ctx: click.Context, _: click.Parameter, value: int | None) -> None:
    if value is not None:
        raise UsageError("Citus groups are not supported", hint="Leave out --group.")


def _assume_yes(ctx: click.Context, _: click.Parameter, value: bool) -> None:
    if value:
        ctx.meta[prompt.YES] = True


def _set_config_file(ctx: click.Context, _: click.Parameter, value: str | None) -> None:
    if value is not None:
        ctx.obj.options = ctx.obj.options._replace(config_file=value)


def _add_config_file_option(command: click.Command) -> click.Command:
    """Accepts the global `-c FILE` after the command's name too. A command with its own -c gets only --config-file."""
    has_own_c = any("-c" in parameter.opts for parameter in command.params)
    names = ("--config-file",) if has_own_c else ("-c", "--config-file")
    add_option = click.option(*names, type=PATH, callback=_set_config_file, expose_value=False, is_eager=True, hidden=True)
    return add_option(command)


# patronictl has --group for Citus. The option exists only so that its refusal can say why.
group = click.option("--group", type=int, callback=_refuse_groups, expose_value=False, hidden=True)
cluster = click.argument("cluster", required=False, metavar="[CLUSTER]", shell_complete=choices.clusters)
clusters = click.argument("clusters", nargs=-1, metavar="[CLUSTER]...", shell_complete=choices.clusters)
cluster_and_members = click.argument(
    "words", nargs=-1, metavar="[CLUSTER] [MEMBER]...", shell_complete=choices.clusters_and_members
)
yes = click.option(
    "-y", "--yes", is_flag=True, callback=_assume_yes, expose_value=False, help="Answer the question with yes."
)
wait = click.option("--wait", is_flag=True, help="Wait until it is done.")
dry_run = click.option(
    "--dry-run", is_flag=True, help="Change nothing: say what would happen, how long writes would wait, what could be lost."
)
no_wait = click.option(
    "--no-wait", is_flag=True, help="Return once the request has arrived, without waiting for the new leader."
)
scheduled = click.option(
    "--scheduled", metavar="TIME", help="When, such as 18:00, +30min or 'sunday 02:00'.  [default: now]"
)
extended = click.option("-e", "--extended", is_flag=True, help="Show empty columns, too.")
timestamp = click.option("-t", "--timestamp", is_flag=True, help="Print the time first.")


def cluster_and_member(command: F) -> F:
    """Adds the arguments `[CLUSTER] [MEMBER]`, which the command passes to `target.cluster_and_member`."""
    add_cluster = click.argument("cluster", required=False, metavar="[CLUSTER]", shell_complete=choices.clusters_and_members)
    add_member = click.argument("member_argument", required=False, metavar="[MEMBER]", shell_complete=choices.members)
    return add_cluster(add_member(command))


def _set_excluded(ctx: click.Context, _: click.Parameter, value: tuple[str, ...]) -> None:
    if value:
        ctx.obj.excluded_patterns = value


def all_clusters(help_text: str) -> Callable[[F], F]:
    """Adds `--all` and `--match PATTERN`, which the command passes to `is_for_fleet`, and `--exclude PATTERN`."""
    add_all = click.option("-a", "--all", "everything", is_flag=True, help=help_text)
    add_match = click.option(
        "--match",
        "patterns",
        multiple=True,
        metavar="PATTERN",
        shell_complete=choices.clusters,
        help="Like --all, but only clusters with such a name, as in 'shop-*'. May be repeated.",
    )
    add_exclude = click.option(
        "--exclude",
        multiple=True,
        metavar="PATTERN",
        shell_complete=choices.clusters,
        callback=_set_excluded,
        expose_value=False,
        help="Leave out clusters with such a name, as ctl.exclude_clusters does. May be repeated.",
    )
    return lambda command: add_all(add_match(add_exclude(command)))


def is_for_fleet(everything: bool, patterns: Sequence[str], names: Sequence[str] | None) -> bool:
    """Returns whether the command is for many clusters. Raises UsageError if it also has `names` as arguments."""
    if names and (everything or patterns):
        raise UsageError(
            f"{'--all' if everything else '--match'} and a cluster's name exclude each other",
            hint="Choose clusters with --match 'PATTERN', in quotes so that the shell leaves it alone.",
        )
    return everything or bool(patterns)


def force(command: F) -> F:
    """Adds `--force` and `--yes` to a command in which both only skip the question."""
    return force_with("Do not ask for confirmation.")(command)


def force_with(meaning: str) -> Callable[[F], F]:
    """Adds `--force` with the help text `meaning`, and `--yes`, which never overrides a check."""
    return lambda command: click.option("--force", is_flag=True, help=meaning)(yes(command))


def role(default: str | None = "any", **option_settings: Any) -> Callable[[F], F]:
    """Adds `-r`, `--role`."""
    return click.option(
        "-r",
        "--role",
        type=click.Choice(ROLES),
        default=default,
        show_default=default is not None,
        help="Only members with this role.",
        **option_settings,
    )


def _refuse_role_with_member(ctx: click.Context, _: click.Parameter, value: str | None) -> str | None:
    """Refuses the second of --role and --member. click calls this for both, and `ctx.params` has only the earlier one."""
    if value is not None and (ctx.params.get("role") or ctx.params.get("member")):
        raise UsageError("--role and --member exclude each other")
    return value


def role_or_member(command: F) -> F:
    """Adds `-r ROLE` and `-m MEMBER`, one of which may select a server."""
    add_member = click.option(
        "-m",
        "--member",
        metavar="NAME",
        help="This member.",
        shell_complete=choices.members,
        callback=_refuse_role_with_member,
    )
    return role(None, callback=_refuse_role_with_member)(add_member(command))


def watch(command: F) -> F:
    """Adds `-W` and `-w SECONDS`, which repeat the output whenever something changes."""
    add_interval = click.option(
        "-w",
        "--watch",
        "interval",
        type=Duration(min=0.1),
        metavar="SECONDS",
        help="Show it again on every change, and after SECONDS at the latest. Ctrl-C ends it.",
    )
    add_flag = click.option("-W", "interval", flag_value=2.0, default=None, type=float, help="The same as -w 2.")
    return add_interval(add_flag(command))


def read_file(path: str, *, limit: int = text_files.MAX_BYTES) -> str:
    """Returns the text of a file, or of stdin for `-`. Raises PgctlError, also if it has more than `limit` bytes."""
    source = "stdin" if path == "-" else path
    try:
        if path == "-":
            return text_files.decode(sys.stdin.buffer.read(limit + 1), limit)
        with privileges.acting_for(path), open(path, "rb") as file:
            return text_files.decode(file.read(limit + 1), limit)
    except (OSError, ValueError) as error:
        raise PgctlError(f"cannot read {source}", detail=getattr(error, "strerror", None) or str(error)) from error
