"""`pgctl may-reboot`: say whether a host may go down now without an outage."""

from collections.abc import Sequence

import click

from pgctl.cli import choices, options, other_site, target
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.config import load
from pgctl.primitives.errors import ExitCode, PgctlError, UsageError
from pgctl.verdict import reboot


@options.command("may-reboot")
@options.cluster_and_member
@click.option(
    "-m",
    "--member",
    metavar="NAME",
    help="Answer for this member's host.  [default: this one]",
    shell_complete=choices.members,
)
def may_reboot(context: CommandContext, cluster: str | None, member_argument: str | None, member: str | None) -> ExitCode:
    """Say whether a host may go down now without an outage.

    Use it as in `pgctl may-reboot && systemctl reboot`. Exits with status 1 if the cluster needs the host. That is so if no
    standby could replace its primary, if it has a synchronous or the last standby that the cluster depends on, if the DCS
    needs it for a quorum, or if the clients' address needs it. Exits with status 4 if the DCS does not answer. The answer
    is not a reservation, unlike `pgctl drain`, so reboot one host at a time.
    """
    context.require_dcs()  # what an agent last saw of etcd's quorum is too old for this
    cluster, member = target.cluster_and_member(context, cluster, member_argument, member)
    scope = context.scope(cluster)
    name = member or _local_member_name(context, scope)
    reading = survey.read(context, scope)
    dcs = reading.dcs_servers
    dcs_hosts = (server.place for server in (*dcs.servers, *dcs.removed))  # such a host need not run PostgreSQL
    known_names = sorted({*reading.answer_by_name, *dcs_hosts})
    # `reading.cluster` is None if the DCS does not answer. Then the name cannot be checked.
    if reading.cluster is not None and name not in known_names:
        raise PgctlError(f"{name} is not a member of {scope}", hint=f"Members are {', '.join(known_names)}.")
    if reading.cluster is not None and reading.cluster.settings.pair is not None:
        other_site.roles().warn_of_waiting_restart(context, reading.cluster)
    reasons = reboot.blockers(reading, name)
    unchecked = () if reasons else reboot.unchecked_blockers(reading, name)
    output = _render(scope, name, reasons, unchecked)
    if reading.store_error:
        output = output._replace(code=reading.store_error.exit_code)
    return context.print_output(output)


def _render(scope: str, name: str, reasons: Sequence[str], unchecked: Sequence[str]) -> CommandOutput:
    """Returns the answer. `reasons` say why the host must stay up, and `unchecked` what could not be found out."""
    if reasons:
        lines = (f"{name} must stay up:", *(f"  {reason}" for reason in reasons))
    else:
        lines = (f"{name} may go down now.", *(f"Not checked: {subject}." for subject in unchecked))
    value = {"cluster": scope, "member": name, "may_reboot": not reasons, "reasons": list(reasons)}
    table = Table(tuple(value), ((scope, name, str(not reasons).lower(), "; ".join(reasons)),))
    if unchecked:
        value["not_checked"] = list(unchecked)
    return CommandOutput(lines, table, value, code=ExitCode.FAILED if reasons else ExitCode.DONE)


def _local_member_name(context: CommandContext, scope: str) -> str:
    document, _source, _problems = load.ctl_document(load.ctl_path(context.options.config_file))
    if not document.get("name") or document.get("scope") != scope:
        raise UsageError(f"the configuration here names no member of {scope}", hint="Name one with --member.")
    return str(document["name"])
