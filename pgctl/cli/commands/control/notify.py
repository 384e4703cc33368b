"""`pgctl notify --test`: send a test alert, to see whether alerts reach a person."""

import click

from pgctl.cli import options
from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import member_operations
from pgctl.primitives.errors import PgctlError, UsageError
from pgctl.rest import operations

_SEND_TIMEOUT = 20.0


@options.command("notify")
@options.cluster
@click.option("--test", is_flag=True, help="Have an agent send a test alert now.")
def notify(context: CommandContext, cluster: str | None, test: bool) -> CommandOutput:
    """Send a test alert to the webhook or command of the setting `notify`.

    The agents send an alert on a failover, and when the verdict of `pgctl status` gets worse or recovers. To turn that on:
    pgctl edit-config -s notify.url=https://...

    The command ends when the webhook or the program has accepted the test alert.
    """
    if not test:
        raise UsageError("the agents send alerts by themselves", hint="Add --test to have one sent now.")
    current = context.read_cluster(cluster)
    if current.settings.notify is None:
        hint = "Name a webhook: pgctl edit-config -s notify.url=https://..., or a program: -s notify.command=/path"
        raise PgctlError(f"{current.scope} has no setting `notify`", hint=hint)
    statuses = member_operations.ask_cluster(context, current)
    senders = [
        member for member in current.members if member.name in statuses and statuses[member.name].report.is_from_pgctl
    ]
    if not senders:
        raise PgctlError(f"no agent of pgctl answers in {current.scope}", hint="`pgctl doctor` says why.")
    sender = min(senders, key=lambda member: member.name)  # this member would send a real alert too
    failure_message = f"{sender.name} could not send the alert"
    with context.outbox.requesting(Change("the test alert")):
        answers = context.client.ask(
            sender, operations.NOTIFY, None, budget=context.budget(_SEND_TIMEOUT), otherwise=failure_message
        ).answers
    value = {"cluster": current.scope, "action": "notify", "result": "done", "member": sender.name, "answers": list(answers)}
    return formats.single_result("; ".join((f"{sender.name} has sent a test alert", *answers)), value)
