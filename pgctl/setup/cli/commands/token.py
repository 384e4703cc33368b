"""`pgctl token`: the tokens by which hosts join."""

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import times
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.dcs.store import Applied
from pgctl.model.join_tokens import JoinToken
from pgctl.primitives.errors import RequestRefused, UsageError
from pgctl.setup.cli import hosts


@options.command("token")
@click.argument("what", type=click.Choice(["list", "new", "delete"]), default="list")
@click.argument("ids", nargs=-1, metavar="[ID]...")
def token(context: CommandContext, what: str, ids: tuple[str, ...]) -> None:
    """Create, list and revoke the tokens by which hosts join.

    `new` prints the command to run on another host. A token is valid for one use within an hour; `delete` revokes it.
    """
    if ids and what != "delete":
        raise UsageError(f"`token {what}` takes no ID")
    if what == "new":
        context.print_text(f"{hosts.new_token(context)}\n")
        return
    store = context.store(context.scope(None))
    tokens, revision = store.read_tokens(budget=context.budget())
    if what == "list":
        context.print_output(_render(context, tokens))
        return
    if unknown := [each for each in ids or ("",) if each not in {known.id for known in tokens}]:
        raise UsageError(f'there is no token "{unknown[0]}"', hint="`pgctl token` lists them by their ID.")
    kept = tuple(each for each in tokens if each.id not in ids)
    if not isinstance(store.write_tokens(kept, expect=revision, budget=context.budget()), Applied):
        raise RequestRefused("a token was made or used at this moment", hint="Look at the list, and try again.")
    context.print_message(f"revoked: {', '.join(ids)}")


def _render(context: CommandContext, tokens: tuple[JoinToken, ...]) -> CommandOutput:
    """Lists all tokens, including used and expired ones, which show which hosts have joined."""
    now, rows = context.clock.wall(), []
    for each in tokens:
        state = f"used by {each.used_by}" if each.used_by else "expired" if now >= each.expires else "open"
        rows.append((each.id, times.to_text(times.local_time(each.expires)), state))
    table = Table(("ID", "Expires", "State"), tuple(rows))
    value = [dict(zip(("id", "expires", "state"), row, strict=True)) for row in rows]
    return CommandOutput((table if rows else "There is no token.",), table, value)
