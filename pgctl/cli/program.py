"""Defines the click group `pgctl`, with its global options.

`pgctl --help` and `pgctl <TAB>` need only the table of commands, and must be fast. So all else is imported only once a
command is named.
"""

import os
import shutil
import sys
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

import click

import pgctl
from pgctl.cli.command_table import CORE, all_commands, load_command, sections
from pgctl.cli.parameter_types import PATH, Duration
from pgctl.primitives import signals
from pgctl.primitives.errors import ExitCode, UsageError
from pgctl.primitives.spelling import did_you_mean

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from pgctl.cli.context import CommandContext
    from pgctl.cli.invocation import Result

_WIDEST_HELP = 100
_NARROWEST_HELP = 50


def _help_width() -> int:
    """Returns the number of columns at which --help is wrapped."""
    margin = 2
    return max(min(shutil.get_terminal_size().columns, _WIDEST_HELP) - margin, _NARROWEST_HELP)


class _LazyContext:
    """This stands in for the `CommandContext` until a command or an error needs it, because its import is slow."""

    def __init__(self, program_name: str, context: "CommandContext | None") -> None:
        self._program_name = program_name
        self._context = context

    def context(self) -> "CommandContext":
        from pgctl.cli import invocation

        self._context = self._context or invocation.new_context(self._program_name)
        return self._context

    def end(self, result: "Result", *, debug: bool) -> int:
        if self._context is None and isinstance(result, int):  # --help or --version
            return result
        from pgctl.cli import invocation

        return invocation.end(result, self.context(), debug=debug)

    def close(self) -> None:
        if self._context is not None:
            self._context.close()


class Program(click.Group):
    """The click group. It turns every error into a line or two on stderr and an exit code."""

    def main(self, *args: Any, **extra: Any) -> Any:
        """Runs one command and exits. If the program is called as `patronictl`, it uses that tool's wording.

        The keyword argument `obj` may be a `CommandContext` for the command to run in, as in the simulator.
        """
        program_name = os.path.basename(extra.get("prog_name") or sys.argv[0])
        lazy_context = _LazyContext(program_name, extra.pop("obj", None))
        extra["standalone_mode"] = False  # click then raises errors and returns the code, and does not exit itself
        extra["terminal_width"] = _help_width()
        result: Result
        try:
            try:
                result = super().main(*args, obj=lazy_context, **extra)
            finally:
                signals.ignore_further_signals()
        except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 - even a bug is reported as a message
            result = error
        code: int = ExitCode.UNKNOWN
        # After a signal, these may block on a lock or a full pipe until `signals` interrupts them again.
        with suppress(KeyboardInterrupt), closing(lazy_context):
            code = lazy_context.end(result, debug="--debug" in (extra.get("args") or sys.argv[1:]))
        signals.consume()
        sys.exit(int(code))

    def invoke(self, ctx: click.Context) -> Any:
        """Runs the command, and returns its result: a `CommandOutput` that is yet to be printed, or an exit code."""
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt as interruption:  # click's own handler would print an empty line, even into a pipe
            raise click.Abort from interruption

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(all_commands())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Imports the command. Its options need the real `CommandContext`, so that now replaces the lazy one."""
        with signals.deferred():
            if isinstance(ctx.obj, _LazyContext):
                ctx.obj = ctx.obj.context()
            return load_command(cmd_name)

    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        # `all_commands` imports the features, which a core command such as `list` is faster without.
        is_known = name in CORE or name in all_commands()
        # An unknown option is click's to report. Parsing is "resilient" during tab completion, which must not fail.
        if not is_known and not name.startswith("-") and not ctx.resilient_parsing:
            hint = did_you_mean(name, all_commands()) or "`pgctl --help` lists the commands."
            raise UsageError(f'there is no command "{name}"', hint=hint)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Writes the list of commands for --help. It uses the table of commands, so that none is imported."""
        for title, commands in sections().items():
            with formatter.section(title):
                formatter.write_dl([(name, summary) for name, (_, summary) in commands.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list["CompletionItem"]:
        """Offers commands and global options. It uses the table, where click would import each command."""
        from click.shell_completion import CompletionItem

        rows = all_commands().items()
        commands = [CompletionItem(name, help=summary) for name, (_, summary) in rows if name.startswith(incomplete)]
        return commands + click.Command.shell_complete(self, ctx, incomplete)


_CLICK_SETTINGS = {"help_option_names": ["-h", "--help"], "max_content_width": _WIDEST_HELP}


@click.group(cls=Program, no_args_is_help=True, context_settings=_CLICK_SETTINGS)
@click.option(
    "-c",
    "--config-file",
    type=PATH,
    metavar="PATH",
    help="Configuration file or directory, such as the agent's.  [env: PGCTL_CONFIG_FILE]",
)
@click.option(
    "-d",
    "--dcs-url",
    "--dcs",
    metavar="URL",
    help="Where the cluster's state is stored, such as etcd3://host:2379.  [env: PGCTL_DCS_URL]",
)
@click.option("-k", "--insecure", is_flag=True, help="Do not verify the certificates of the members' REST APIs.")
@click.option(
    "--timeout",
    type=Duration(min=0, min_open=True),
    metavar="SECONDS",
    help="Give up after so many seconds.",
)
@click.option("--debug", is_flag=True, help="Print a traceback when pgctl itself fails.")
@click.version_option(pgctl.__version__, prog_name="pgctl", message="%(prog)s %(version)s")
@click.pass_context
def cli(ctx: click.Context, /, **parameters: object) -> None:
    """Show and control highly available PostgreSQL clusters.

    \b
    Most people need these:
      pgctl setup        make a cluster, beginning with this host
      pgctl status       is it healthy, and what to do if not
      pgctl list         its members, their roles and their lag
      pgctl switchover   move the primary to another host
      pgctl edit-config  change a setting on all members

    \b
    For example:
      pgctl edit-config --pg work_mem=64MB

    CLUSTER can be left out when the configuration names one. `pgctl COMMAND --help` shows a command's options.

    Exit codes: 0 done or already so, 1 refused or failed, 2 wrong usage, 3 outcome unknown, 4 the DCS does not answer.
    """
    ctx.obj.configure(parameters)
