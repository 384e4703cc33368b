"""These checks report the work that an agent has seen fail, in the words of the program that failed. They do no I/O.

An agent publishes each failure as an `ErrorMessage`. Its `subject` is the kind of work, such as a job or a script, and its
`work` is the name of that job or script.
"""

from collections.abc import Iterator

from pgctl.model.members.member import State
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import ErrorMessage, Subject
from pgctl.verdict.finding import ANY_MEMBER, Finding
from pgctl.verdict.reading import Reading

RECENT_S = 3600.0
"""A failure of work that the agent does not repeat counts as recent for this many seconds."""
KEEPS_TRYING = "fix the cause that the message names. {member} keeps trying by itself"

_PROBLEMS = {
    Subject.SCRIPT: "the {work} script has failed on {member}",
    Subject.JOB: 'the job "{work}" has failed on {member}',
    Subject.METHOD: "{member} could not be cloned by the method {work}",
    Subject.TASK: 'the task "{work}" keeps failing on {member}',
    Subject.OPTIONAL_TASK: 'the optional task "{work}" keeps failing on {member}',
    Subject.FILES: "the {work} of {member} could not start again with its present files",
    Subject.PARAMETER: "ALTER SYSTEM SET {work} has no effect on {member}",
    Subject.SUBSCRIPTION: "the subscription {work} does not work on {member}",
}


def failed_work(subject: Subject, reading: Reading, *, recent: bool | None = None) -> Iterator[Finding]:
    """Reports the failures of one kind of work. `recent` selects the recent or the older ones, and None selects all."""
    for answer in reading.answers:
        for error in _reportable_failures(reading, answer, subject):
            is_recent = reading.now.timestamp() - error.last < RECENT_S
            if recent is None or recent == is_recent:
                yield Finding(
                    _PROBLEMS[subject].format(work=error.work, member=answer.name),
                    "its agent reports this",
                    _remedy(reading, answer.name, error),
                    answer.name,
                    cause=error_messages.show([error], reading.now),
                    follows=tuple((check, ANY_MEMBER) for check in error.covered_by),
                    quoted=error.message,
                )


def _reportable_failures(reading: Reading, answer: PeerStatus, subject: Subject) -> Iterator[ErrorMessage]:
    """Yields one member's failures of one kind of work that deserve a finding of their own."""
    if answer.state != State.RUNNING and subject is not Subject.SCRIPT:
        return  # another check reports that the server does not run, and quotes the cause
    # A failed job that an operator had requested is published under REQUEST, once other jobs have succeeded after it.
    failed_requests = reading.failures(answer.name, Subject.REQUEST) if subject is Subject.JOB else ()
    for error in (*failed_requests, *reading.failures(answer.name, subject)):
        if not error.work:
            continue  # the finding would have no name for what has failed
        yield error


def _remedy(reading: Reading, member: str, error: ErrorMessage) -> str:
    """Returns the fix. The agent does not repeat some kinds of work, so for those it also says how the finding ends."""
    if error.subject == Subject.FILES and not error.hint:
        return f"correct what the message names before {member} next stops, and run `{reading.command('reload', member)}`"
    if error.subject not in error_messages.NOT_REPEATED:
        return error.hint or KEEPS_TRYING.format(member=member)
    fix = error.hint or "Fix the cause that the message names."
    return f"{fix} The finding ends with the next success, or with `{reading.command('reload', member)}`"


def pre_promote_failures(reading: Reading, member: str) -> list[ErrorMessage]:
    """Returns the failures of the member's pre_promote script, which stay published longer than the failed promotion."""
    return [error for error in reading.failures(member, Subject.SCRIPT) if error.work == "pre_promote"]


def promotion_warning(reading: Reading, member: str) -> str | None:
    """Returns a warning against promoting the member, as words that follow its name, or None."""
    return "has a pre_promote script that failed the last time" if pre_promote_failures(reading, member) else None
