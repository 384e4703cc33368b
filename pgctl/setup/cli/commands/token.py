"""Implements `pgctl token`, which manages the one-time tokens with which hosts join the cluster."""

import click

from pgctl.cli import options
from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext
from pgctl.cli.output import times
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.dcs.store import Applied
from pgctl.model.stored.join_tokens import JoinToken
from pgctl.primitives.errors import RequestRefused, UsageError
from pgctl.setup.cli import hosts


@options.command("token")
@click.argument("what", type=click.Choice(["list", "new", "delete"]), default="list")
@click.argument("ids", nargs=-1, metavar="[ID]...")
@click.option("--standby-cluster", is_flag=True, help="With `new`: for the first host of a standby cluster at another site.")
def token(context: CommandContext, what: str, ids: tuple[str, ...], standby_cluster: bool) -> None:
    """Create, list and revoke the tokens by which hosts join.

    `new` prints the command to run on another host. A token is valid for one use within an hour; `delete` revokes it.
    Both end when the DCS has the change, which is in effect at once.
    """
    context.require_dcs()
    if ids and what != "delete":
        raise UsageError(f"`token {what}` takes no ID")
    if standby_cluster and what != "new":
        raise UsageError("--standby-cluster belongs to `token new`")
    if what == "new":
        command = _create_standby_cluster_command(context) if standby_cluster else hosts.create_join_command(context)
        context.print_fields(f"{command}\n", command=command)
    elif what == "list":
        tokens, _ = context.store(context.scope(None)).read_tokens(budget=context.budget())
        context.print_output(_render(context, tuple(each for each in tokens if not each.is_revoked)))
    else:
        _revoke_tokens(context, ids)


def _revoke_tokens(context: CommandContext, ids: tuple[str, ...]) -> None:
    """Deletes the tokens with these IDs from the DCS. Raises UsageError if an ID is unknown, and then deletes none."""
    store = context.store(context.scope(None))
    tokens, revision = store.read_tokens(budget=context.budget())
    known_ids = {join_token.id for join_token in tokens}
    for token_id in ids or ("",):  # `delete` without an ID fails like one with an unknown ID
        if token_id not in known_ids:
            raise UsageError(f'there is no token "{token_id}"', hint="`pgctl token` lists them by their ID.")
    now = context.clock.wall()
    remaining_tokens = tuple(each.revoked(now) if each.id in ids else each for each in tokens)
    if remaining_tokens == tokens:
        context.print_message(f"revoked already: {', '.join(ids)}")
        return
    with context.outbox.requesting(Change(f"the revocation of {', '.join(ids)}", advice="`pgctl token` lists the tokens.")):
        if not isinstance(store.write_tokens(remaining_tokens, expect=revision, budget=context.budget()), Applied):
            raise RequestRefused("a token was made or used at this moment", hint="Look at the list, and try again.")
    context.print_message(f"revoked: {', '.join(ids)}")


def _create_standby_cluster_command(context: CommandContext) -> str:
    """Creates a token, and returns the command that makes a standby cluster with it. Raises PgctlError."""
    cluster = context.read_cluster(event_history=False)
    if cluster.settings.pair is not None:
        hint = "Its further hosts join by `pgctl token new` there. To replace it, run `pgctl unpair` first."
        raise RequestRefused(f"{cluster.scope} is paired with {cluster.settings.pair.partner} already", hint=hint)
    member, secret = hosts.create_join_command(context).split()[-2:]  # pgctl join HOST TOKEN
    proxy = cluster.settings.proxy
    proxy_option = ""
    if proxy is not None and proxy.hosts:
        proxy_option = " --pooler" if proxy.pooler else " --proxy"
    return f"pgctl setup --standby-of {member} --token {secret} --cluster {cluster.scope}-dr{proxy_option}"


def _render(context: CommandContext, tokens: tuple[JoinToken, ...]) -> CommandOutput:
    """Lists all tokens, including used and expired ones, which show which hosts have joined."""
    now = context.clock.wall()
    rows = []
    for join_token in tokens:
        if join_token.used_by:
            state = f"used by {join_token.used_by}"
        else:
            state = "expired" if now >= join_token.expires else "open"
        rows.append((join_token.id, times.to_text(times.local_time(join_token.expires)), state))
    table = Table(("ID", "Expires", "State"), tuple(rows))
    records = [dict(zip(("id", "expires", "state"), row, strict=True)) for row in rows]
    return CommandOutput((table if rows else "There is no token.",), table, records)
