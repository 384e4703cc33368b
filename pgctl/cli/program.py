"""The program: its global options, and how errors become messages and exit codes."""

import errno
import os
import sys
from typing import Any

import click

import pgctl
from pgctl.cli.command_table import CORE, all_commands, load_command, sections
from pgctl.cli.context import CommandContext
from pgctl.cli.options import PATH, Duration
from pgctl.cli.output import messages
from pgctl.config import privileges
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError
from pgctl.primitives.spelling import did_you_mean

_DISK_FULL = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO}
_WIDEST_HELP, _NARROWEST_HELP = 100, 50


def _new_context(called: str) -> CommandContext:
    if called != "patronictl":
        return CommandContext()
    from pgctl.cli.patronictl import PatronictlContext

    return PatronictlContext()


class Program(click.Group):
    """The click group. It turns every error into a line or two on stderr and an exit code."""

    def main(self, *args: Any, **extra: Any) -> Any:
        """Runs one command and exits. If the program is called as `patronictl`, it uses that tool's wording."""
        called = os.path.basename(extra.get("prog_name") or sys.argv[0])
        context = _new_context(called)
        extra["standalone_mode"] = False
        extra["terminal_width"] = max(min(messages.terminal_size().columns or 80, _WIDEST_HELP) - 2, _NARROWEST_HELP)
        try:
            code = super().main(*args, obj=context, **extra)
        except click.exceptions.NoArgsIsHelpError as error:
            messages.write(sys.stderr, error.format_message().rstrip("\n") + "\n")
            code = ExitCode.USAGE
        except click.ClickException as error:
            code = _usage(error)
            context.print_failure(UsageError(error.format_message()))
        except click.Abort:
            code = _interrupted(context)
        except PgctlError as error:
            messages.print_error(error.message, detail=error.detail, hint=privileges.hint(error))
            context.print_failure(error)
            code = error.exit_code
        except OSError as error:
            code = _output_failed(error) if error.errno in _DISK_FULL else _internal_error(error)
        except Exception as error:
            if "--debug" in (extra.get("args") or sys.argv[1:]):
                raise
            code = _internal_error(error)
        finally:
            context.close()
        sys.exit(int(code or 0))

    def invoke(self, ctx: click.Context) -> Any:
        """Runs the command, and flushes stdout while click still handles a closed pipe."""
        try:
            code = super().invoke(ctx)
            sys.stdout.flush()
        except KeyboardInterrupt:  # before click prints an empty line for it, also in a pipe
            raise click.Abort from None
        return code

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(all_commands())

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return load_command(cmd_name)

    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        known = name in CORE or name in all_commands()  # the first test spares `list` the import of the features
        if not known and not name.startswith("-") and not ctx.resilient_parsing:
            hint = did_you_mean(name, all_commands()) or "`pgctl --help` lists the commands."
            raise UsageError(f'there is no command "{name}"', hint=hint)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Uses the table, so that help imports no command."""
        for title, commands in sections().items():
            with formatter.section(title):
                formatter.write_dl([(name, summary) for name, (_, summary) in commands.items()])


def _usage(error: click.ClickException) -> ExitCode:
    click_context = getattr(error, "ctx", None)
    if isinstance(click_context, click.Context):
        messages.write(sys.stderr, click_context.get_usage() + "\n")
    message = error.format_message()
    hint = f"`{click_context.command_path} --help` shows how to use it." if isinstance(click_context, click.Context) else ""
    messages.print_error(message[:1].lower() + message[1:].rstrip("."), hint=hint)
    return ExitCode.USAGE if isinstance(error, click.UsageError) else ExitCode.FAILED


def _interrupted(context: CommandContext) -> ExitCode:
    """Reports after Ctrl-C which requests are still carried out, and which were not begun."""
    messages.end_line()
    if context.if_interrupted:
        messages.print_error("interrupted halfway", hint=context.if_interrupted)
        return ExitCode.FAILED
    if not context.sent_requests:
        messages.print_error("interrupted, and nothing was changed")
        return ExitCode.FAILED
    messages.print_error("interrupted")
    for line in context.sent_requests:
        messages.write_lines(sys.stderr, f"already requested, and carried out all the same: {line}")
    if context.not_begun:
        messages.write_lines(sys.stderr, f"not begun: {context.not_begun}")
    if context.withdrawal:
        messages.write_lines(sys.stderr, context.withdrawal)
    return ExitCode.FAILED


def _output_failed(error: OSError) -> ExitCode:
    """Reports a full disk. Drops the buffered output, or the interpreter would fail again when it exits."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.__stdout__.fileno() if sys.__stdout__ else 1)
    messages.print_error(
        "the output could not be written", detail=error.strerror or "", hint="Free disk space, or write it elsewhere."
    )
    return ExitCode.FAILED


def _internal_error(error: Exception) -> ExitCode:
    """Reports a bug in pgctl in one line. --debug prints the traceback instead."""
    messages.print_error(
        f"this is a bug in pgctl ({type(error).__name__})",
        detail=str(error),
        hint="Run it again as `pgctl --debug ...` and report what it prints.",
    )
    return ExitCode.FAILED


_SETTINGS = {"help_option_names": ["-h", "--help"], "max_content_width": _WIDEST_HELP}


@click.group(cls=Program, no_args_is_help=True, context_settings=_SETTINGS)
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
