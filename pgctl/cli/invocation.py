"""Creates the context of a command, and prints its ending: the result or the error, and what became of its requests."""

import errno
import sys
from contextlib import suppress

import click

from pgctl.cli.changes import ending, result_document
from pgctl.cli.changes.ending import Ending
from pgctl.cli.context import CommandContext
from pgctl.cli.output import messages
from pgctl.cli.output.formats import CommandOutput, Format
from pgctl.config import privileges
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import signals
from pgctl.primitives.errors import ExitCode, Interrupted, PgctlError, StoreUnreachable, UsageError
from pgctl.primitives.units import Seconds

_OUTPUT_ERRNOS = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO}
_FORESEEN = (PgctlError, OSError, click.ClickException, click.Abort)
_LAST_READING_TIMEOUT = Seconds(1.0)

Result = CommandOutput | int | BaseException | None
"""What a command has returned or raised."""


def new_context(program_name: str) -> CommandContext:
    """Returns a new context. If the program was called as `patronictl`, the context imitates that tool."""
    if program_name != "patronictl":
        return CommandContext()
    from pgctl.cli.patronictl import PatronictlContext

    return PatronictlContext()


def end(result: Result, context: CommandContext, *, debug: bool) -> int:
    """Prints a command's last words, and returns its exit code. Every command ends here, however it ends.

    With `debug`, an unforeseen exception other than an OSError is raised again, so that Python prints its traceback.
    """
    context.outbox.close()
    if debug and isinstance(result, Exception) and not isinstance(result, _FORESEEN):
        raise result
    try:
        code = _print_ending(result, context)
    except OSError as error:  # nothing was changed, or else `context.writing` would have caught it
        _report_lost_output(error, has_failed=True)
        return ExitCode.FAILED
    if context.output_error is not None:
        _report_lost_output(context.output_error, has_failed=False)
    return code


def _print_ending(result: Result, context: CommandContext) -> int:
    if isinstance(result, click.exceptions.NoArgsIsHelpError):
        messages.write(sys.stderr, result.format_message().rstrip("\n") + "\n")
        return ExitCode.USAGE
    if isinstance(result, click.ClickException):
        return _report_click_error(result, context)
    if isinstance(result, OSError) and result.errno in _OUTPUT_ERRNOS and not context.outbox.has_sent:
        raise result
    if isinstance(result, int) and not isinstance(result, ExitCode):  # click's own, or that of a program that was run
        return result
    decision = ending.decide(context.outbox, _as_error(result), _last_reading(context))
    if decision.error is not None:
        _print_error(decision.error, decision, context)
    elif context.is_change and (result is None or isinstance(result, CommandOutput)):
        result = _print_result_of_change(result, context)
    elif isinstance(result, CommandOutput):
        result = context.print_output(result)
    with context.writing():
        for line in decision.lines(is_quiet=context.quiet):
            messages.write_lines(sys.stderr, line)
    # A command that only looks, such as `status` or a dry run, gives its answer as an exit code.
    return decision.code or (result if isinstance(result, ExitCode) else ExitCode.DONE)


def _print_result_of_change(output: CommandOutput | None, context: CommandContext) -> ExitCode:
    if output is None and (context.has_printed_result or context.output_format is Format.PRETTY):
        return ExitCode.DONE
    return context.print_output(result_document.complete(output, context.outbox, context.result_fields))


def _as_error(result: Result) -> PgctlError | None:
    received = signals.state.received
    # A signal inside an import or a wait of `threading` can become another error, and a DCS's client takes that for silence.
    is_unforeseen = isinstance(result, Exception) and not isinstance(result, PgctlError)
    hides_signal = received is not None and (is_unforeseen or isinstance(result, StoreUnreachable))
    if hides_signal or isinstance(result, (click.Abort, KeyboardInterrupt)):
        return Interrupted(f"interrupted by {received.name}" if received and received.name != "SIGINT" else "interrupted")
    match result:
        case PgctlError():
            return result
        case OSError() if result.errno in _OUTPUT_ERRNOS:
            return PgctlError("a file could not be written", detail=str(result), hint="Free disk space.")
        case BaseException():
            hint = "Run it again as `pgctl --debug ...` and report what it prints."
            return PgctlError(f"this is a bug in pgctl ({type(result).__name__})", detail=str(result), hint=hint)
    return None


def _last_reading(context: CommandContext) -> Cluster | None:
    """Reads the cluster that the command has changed. Returns None if there is none, or the DCS does not answer at once."""
    announcement = context.outbox.announcement
    if announcement is None or announcement.cluster is None or not context.outbox.has_sent:
        return None
    # A DCS that hangs may already have kept the command beyond --timeout.
    overrun = max(0.0, -context.seconds_until_timeout())
    budget = Seconds(max(_LAST_READING_TIMEOUT - overrun, _LAST_READING_TIMEOUT / 2))
    try:
        return context.store(announcement.cluster.scope).read(budget=budget)
    except (PgctlError, KeyboardInterrupt):
        return None


def _print_error(error: PgctlError, decision: Ending, context: CommandContext) -> None:
    with suppress(OSError):  # there is no other place to say it, and the exit code still does
        if isinstance(error, Interrupted):
            messages.end_line()
        messages.print_error(error.message, detail=error.detail, hint=privileges.hint(error))
    # A poller knows an outage by the empty output.
    if context.is_change or decision.results or decision.code is not ExitCode.DCS_UNREACHABLE:
        context.print_failure(decision.document(error))


def _report_click_error(error: click.ClickException, context: CommandContext) -> ExitCode:
    """Prints the usage line and click's error, in the style of pgctl's own errors."""
    click_context = getattr(error, "ctx", None)
    message = error.format_message()
    hint = f"`{click_context.command_path} --help` shows how to use it." if isinstance(click_context, click.Context) else ""
    lowercase_phrase = message[:1].lower() + message[1:].rstrip(".")
    with suppress(OSError):  # the exit code still says it
        if isinstance(click_context, click.Context):
            messages.write(sys.stderr, click_context.get_usage() + "\n")
        messages.print_error(lowercase_phrase, hint=hint)
    context.print_failure(Ending(ExitCode.USAGE).document(UsageError(message)))
    return ExitCode.USAGE if isinstance(error, click.UsageError) else ExitCode.FAILED


def _report_lost_output(error: OSError, *, has_failed: bool) -> None:
    """Says that output could not be written. `context.writing` decides whether that fails the command."""
    message = "the output could not be written"
    with suppress(OSError):
        if not has_failed:
            messages.write_lines(sys.stderr, f"warning: {message}: {error.strerror}. The exit status is not affected.")
        elif error.errno != errno.EPIPE:  # a reader such as head(1) has left on purpose
            messages.print_error(message, detail=error.strerror or "", hint="Free disk space, or write it elsewhere.")
