"""`pgctl may-reboot`: the gate before a host goes down."""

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
    name = member or _own_name(context, scope)
    reading = survey.read(context, scope)
    known = sorted({*reading.answer_by_name, *(server.place for server in reading.dcs_servers.servers)})
    if reading.cluster is not None and name not in known:
        raise PgctlError(f"{name} is not a member of {scope}", hint=f"Members are {', '.join(known)}.")
    if reading.cluster is not None and reading.cluster.settings.pair is not None:
        other_site.roles().warn_of_waiting_restart(context, reading.cluster)
    reasons = reboot.blockers(reading, name)
    if reading.cluster is not None and context.own_etcd and not reading.etcd_members:
        reasons += (reboot.ETCD_MEMBERS_UNREAD,)
    unchecked = () if reasons else reboot.unchecked_blockers(reading, name)
    consent = (f"{name} may go down now.", *(f"Not checked: {each}." for each in unchecked))
    lines = (f"{name} must stay up:", *(f"  {each}" for each in reasons)) if reasons else consent
    value = {"cluster": scope, "member": name, "may_reboot": not reasons, "reasons": list(reasons)}
    table = Table(tuple(value), ((scope, name, str(not reasons).lower(), "; ".join(reasons)),))
    value |= {"not_checked": list(unchecked)} if unchecked else {}
    code = reading.store_error.exit_code if reading.store_error else ExitCode.FAILED if reasons else ExitCode.DONE
    return context.print_output(CommandOutput(lines, table, value, code=code))


def _own_name(context: CommandContext, scope: str) -> str:
    document = load.ctl_document(load.ctl_path(context.options.config_file))[0]
    if not document.get("name") or document.get("scope") != scope:
        raise UsageError(f"the configuration here names no member of {scope}", hint="Name one with --member.")
    return str(document["name"])
