"""Creates the context of a command, and turns the errors that end it into messages and exit codes."""

import errno
import os
import sys

import click

from pgctl.cli.context import CommandContext
from pgctl.cli.output import messages
from pgctl.config import privileges
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError

_DISK_FULL_ERRNOS = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO}


def new_context(program_name: str) -> CommandContext:
    """Returns a new context. If the program was called as `patronictl`, the context imitates that tool."""
    if program_name != "patronictl":
        return CommandContext()
    from pgctl.cli.patronictl import PatronictlContext

    return PatronictlContext()


def report(error: Exception, context: CommandContext, *, debug: bool) -> ExitCode:
    """Prints the error in a line or two on stderr, and returns its exit code.

    With `debug`, an unforeseen exception other than an OSError is raised again, so that Python prints its traceback.
    """
    match error:
        case click.exceptions.NoArgsIsHelpError():
            messages.write(sys.stderr, error.format_message().rstrip("\n") + "\n")
            return ExitCode.USAGE
        case click.ClickException():
            code = _report_click_error(error)
            context.print_failure(UsageError(error.format_message()))
            return code
        case click.Abort():  # Ctrl-C
            return _report_interruption(context)
        case PgctlError():
            messages.print_error(error.message, detail=error.detail, hint=privileges.hint(error))
            context.print_failure(error)
            return error.exit_code
        case OSError():
            return _report_full_disk(error) if error.errno in _DISK_FULL_ERRNOS else _report_bug(error)
    if debug:
        raise error
    return _report_bug(error)


def _report_click_error(error: click.ClickException) -> ExitCode:
    """Prints the usage line and click's error, in the style of pgctl's own errors."""
    click_context = getattr(error, "ctx", None)
    if isinstance(click_context, click.Context):
        messages.write(sys.stderr, click_context.get_usage() + "\n")
    message = error.format_message()
    hint = f"`{click_context.command_path} --help` shows how to use it." if isinstance(click_context, click.Context) else ""
    lowercase_phrase = message[:1].lower() + message[1:].rstrip(".")
    messages.print_error(lowercase_phrase, hint=hint)
    return ExitCode.USAGE if isinstance(error, click.UsageError) else ExitCode.FAILED


def _report_interruption(context: CommandContext) -> ExitCode:
    """Reports after Ctrl-C which requests are still carried out, and which were not begun."""
    messages.end_line()
    if context.hint_if_interrupted:
        messages.print_error("interrupted halfway", hint=context.hint_if_interrupted)
        return ExitCode.FAILED
    if not context.sent_requests:
        messages.print_error("interrupted, and nothing was changed")
        return ExitCode.FAILED
    messages.print_error("interrupted")
    for line in context.sent_requests:
        messages.write_lines(sys.stderr, f"already requested, and carried out all the same: {line}")
    if context.not_begun:
        messages.write_lines(sys.stderr, f"not begun: {context.not_begun}")
    if context.withdrawal_hint:
        messages.write_lines(sys.stderr, context.withdrawal_hint)
    return ExitCode.FAILED


def _report_full_disk(error: OSError) -> ExitCode:
    """Reports that the output could not be written."""
    # Python flushes stdout when it exits, and would fail again. So the buffered output goes to /dev/null.
    null_fd = os.open(os.devnull, os.O_WRONLY)
    stdout_fd = sys.__stdout__.fileno() if sys.__stdout__ else 1
    os.dup2(null_fd, stdout_fd)
    messages.print_error(
        "the output could not be written", detail=error.strerror or "", hint="Free disk space, or write it elsewhere."
    )
    return ExitCode.FAILED


def _report_bug(error: Exception) -> ExitCode:
    """Reports a bug in pgctl in one line. --debug prints the traceback instead."""
    messages.print_error(
        f"this is a bug in pgctl ({type(error).__name__})",
        detail=str(error),
        hint="Run it again as `pgctl --debug ...` and report what it prints.",
    )
    return ExitCode.FAILED
