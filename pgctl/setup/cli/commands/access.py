"""Implements `pgctl access`, which manages the files with which a person or job uses the cluster from another host.

An access file holds a token. A grant is the record of one file in the DCS: its holder, the token's hash, its expiry and
what it permits.
"""

import os
import secrets
import stat
import sys
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

import click

from pgctl.cli import options, relayed_store
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.output import messages, times
from pgctl.cli.output.formats import CommandOutput, Format, Table
from pgctl.cli.procedures import member_operations
from pgctl.config import access_file
from pgctl.config.sections import CtlSection
from pgctl.dcs import relay
from pgctl.dcs.store import Applied
from pgctl.model.members.member import Member
from pgctl.model.stored import access_grants, membership
from pgctl.model.stored.access_grants import Grant
from pgctl.primitives.errors import RequestRefused, UsageError
from pgctl.primitives.units import Wall, show_count, show_list
from pgctl.rest import certificates, schema
from pgctl.rest.calls import CallResult
from pgctl.rest.client import MemberClient

_DAY = 86400.0
_DEFAULT_LIFETIME = 90 * _DAY
_MAX_LIFETIME = 3660 * _DAY
_MAX_FILES = 200
"""The number of grants is limited because every agent reads them all in each cycle."""
_LIST_ADVICE = "`pgctl access` shows which files are valid."

Grants = tuple[Grant, ...]


@options.command("access")
@click.argument("what", type=click.Choice(["list", "new", "revoke"]), default="list")
@click.argument("names", nargs=-1, metavar="[NAME]...")
@click.option(
    "--operate",
    is_flag=True,
    help="With `new`: the file may not only read, but also run switchover, failover, restart, flush, reload, pause, resume, "
    "drain, undrain and reinit. That is enough to cause an outage, to lose commits, and to replace a standby's data.",
)
@click.option("--expires", type=options.Duration(min=1), help="With `new`: how long the file is valid.  [default: 90d]")
def access(
    context: CommandContext, what: str, names: tuple[str, ...], operate: bool, expires: float | None
) -> CommandOutput | None:
    """Create, list and revoke access files for laptops and CI jobs.

    Run it on a member. `pgctl access new alice --operate > alice.yaml` writes a file for one person or job, with which pgctl
    works on any host that reaches the agents. It has no key or password of the cluster. `revoke` takes names, or the IDs of
    single files.

    `new` exits with status 0 once the DCS has stored the file's hash and the file was tried with every agent. A warning
    names each agent that did not accept it. `revoke` exits with status 0 once the DCS has stored the revocation. Agents
    read the DCS for each request, so from then on none accepts the file.
    """
    if what != "new" and (operate or expires is not None):
        raise UsageError("--operate and --expires belong to `access new`")
    if what == "new":
        _create_file(context, names, operate, _DEFAULT_LIFETIME if expires is None else expires)
    elif what == "revoke":
        return _revoke(context, names)
    elif names:
        raise UsageError("`access list` takes no name")
    else:
        grants, _ = context.store(_read_scope(context)).read_grants(budget=context.budget())
        context.print_output(_render(tuple(grant for grant in grants if not grant.is_revoked), context.clock.wall()))
    return None


def _read_scope(context: CommandContext) -> str:
    """Returns the cluster's name. Raises PgctlError if it does not exist, or without direct access to the DCS."""
    context.require_dcs()
    return context.read_cluster(event_history=False).scope


def _create_file(context: CommandContext, names: Sequence[str], may_operate: bool, lifetime: float) -> None:
    """Prints a new access file, stores its grant in the DCS, and tries the file with every agent."""
    _check_new_options(context, names, lifetime)
    _make_stdout_private()
    context.require_dcs()
    cluster = context.read_cluster(event_history=False)
    members = [member for member in membership.with_silent(cluster) if member.api_url]
    if not members:
        raise RequestRefused(f"no agent of {cluster.scope} is known", hint="Start the agents first.")
    section = _new_section(context.configuration().ctl, members)
    now = context.clock.wall()
    token_hash = access_grants.digest(section.token)
    expires = Wall(int(now + lifetime))
    grant = Grant(names[0], token_hash, expires, may_operate, issued_by=local_user())
    summary = f"{grant.name} may {grant.right} {cluster.scope} until {_format_expiry(grant)}."
    comment = (
        f"{summary} The ID of this file is {grant.id}.\nKeep it secret. Use it with -c, or as ~/.config/pgctl/pgctl.yaml."
    )
    text = access_file.write(cluster.scope, section, comment)
    if context.output_format is Format.JSON:
        context.result_fields |= {"cluster": cluster.scope, "name": grant.name, "id": grant.id, "file": text}
    else:
        with context.requiring_output():  # the file comes first, so that a full disk leaves no valid token that nobody has
            context.print_text(text)
    with context.outbox.requesting(Change(f"the access file of {grant.name}", advice=_LIST_ADVICE)):
        _change_grants(context, cluster.scope, lambda grants: _with_grant(grants, grant, now))
    with context.writing():
        messages.write_lines(sys.stderr, f"{summary} To end that sooner: `pgctl access revoke {grant.name}`")
        # A lifetime that is not whole days may be a mistake: 30 means seconds, not days, and the m of 1y6m means minutes.
        if lifetime % _DAY:
            duration = _format_exact_duration(lifetime)
            messages.write_lines(sys.stderr, f"--expires means {duration}. Write days as 30d, months as 6months.")
    _try_file(context, section, members)


def _check_new_options(context: CommandContext, names: Sequence[str], lifetime: float) -> None:
    """Raises UsageError unless the name, the lifetime in seconds and the output format suit an access file."""
    if len(names) != 1 or not access_grants.is_name(names[0]):
        hint = "Use up to 64 ASCII letters, digits and . _ @ + -, as in `pgctl access new alice > alice.yaml`."
        raise UsageError("`access new` needs the name of one person or job", hint=hint)
    if not lifetime <= _MAX_LIFETIME:  # this refuses NaN too
        raise UsageError("--expires must be ten years or less")
    if context.output_format is Format.TSV:
        raise UsageError("an access file does not fit into TSV", hint="Leave out --format.")


def _format_exact_duration(seconds: float) -> str:
    """Returns a duration without rounding it, such as "365 days and 6 minutes"."""
    parts = []
    for unit, size in (("day", _DAY), ("hour", 3600), ("minute", 60), ("second", 1)):
        count, seconds = divmod(seconds, size)
        if count:
            parts.append(show_count(int(count), unit))
    return show_list(parts)


def _make_stdout_private() -> None:
    """Sets mode 0600 on the new file that the shell has opened. Call it before root becomes the configuration's owner."""
    with suppress(OSError):
        descriptor = sys.stdout.fileno()
        status = os.fstat(descriptor)
        if stat.S_ISREG(status.st_mode) and status.st_size == 0:
            os.write(descriptor, b"")  # fails for a file that the caller of sudo may only read
            os.fchmod(descriptor, 0o600)


def _new_section(local_section: CtlSection, members: Sequence[Member]) -> CtlSection:
    """Returns the `ctl` section of an access file, with a new token.

    Only the certificates are copied from the CA's file, because that file may also hold a key.
    """
    return CtlSection(
        insecure=local_section.insecure,
        verify=local_section.verify,
        agents=tuple(schema.endpoint(member.api_url or "", "") for member in members),
        token=access_grants.TOKEN_PREFIX + secrets.token_hex(access_grants.TOKEN_BYTES),
        cacert_text="".join(certificates.split(options.read_file(local_section.cacert))) if local_section.cacert else "",
    )


def _with_grant(grants: Grants, new_grant: Grant, now: Wall) -> Grants:
    """Adds a grant. Expired ones stay while there is space, so that their holders learn why they are refused."""
    remaining_grants = grants if len(grants) < _MAX_FILES else tuple(grant for grant in grants if grant.is_valid(now))
    if len(remaining_grants) >= _MAX_FILES:
        raise RequestRefused(f"the new file is not valid: a cluster can have {_MAX_FILES}", hint="Revoke some first.")
    return (*remaining_grants, new_grant)


def _try_file(context: CommandContext, section: CtlSection, members: Sequence[Member]) -> None:
    """Warns of agents that reject the file, of agents that serve requests without any login, and of missing TLS."""
    # The file works with an agent if the agent relays the contents of the DCS to its holder.
    for answer in _ask_agents(context, section, members, schema.DCS):
        if answer.response is None or relay.read(answer.response.text) is None:
            context.warn(f"the file does not work with {answer.call.name} now: {relayed_store.describe_failure(answer)}")
    # This only asks whether a restart without a token would be permitted. It restarts nothing.
    anonymous_restarts = _ask_agents(context, section._replace(token=""), members, schema.permission(schema.RESTART))
    if names := [answer.call.name for answer in anonymous_restarts if answer.document.get("permitted")]:
        context.warn(
            f"requests to {', '.join(names)} need no login, so they also work without a file: set restapi.authentication"
        )
    anonymous_reads = _ask_agents(context, section._replace(token=""), members, schema.CONFIG)
    if names := [answer.call.name for answer in anonymous_reads if answer.document]:
        context.warn(f"anybody can read the settings and their secrets from {', '.join(names)}: set restapi.reader")
    if any(url.startswith("http:") for url in section.agents):
        context.warn("the REST API has no TLS, so the file's token crosses the network unencrypted: set restapi.certfile")


def _ask_agents(
    context: CommandContext, section: CtlSection, members: Sequence[Member], path: str
) -> tuple[CallResult, ...]:
    calls = [member_operations.get_call(member, path) for member in members]
    with closing(MemberClient(section, clock=context.clock)) as client:
        return client.call_all(calls, budget=context.budget(4.0))


def _revoke(context: CommandContext, names: Sequence[str]) -> CommandOutput:
    if not names:
        raise UsageError("`access revoke` needs a name or an ID", hint="`pgctl access` lists them.")

    def is_named(grant: Grant) -> bool:
        return grant.name in names or grant.id in names

    def without_named(grants: Grants) -> Grants:
        known_names = {grant.name for grant in grants} | {grant.id for grant in grants}
        if unknown_names := [name for name in names if name not in known_names]:
            raise RequestRefused(
                f'nothing was revoked: there is no access file "{unknown_names[0]}"', hint="`pgctl access` lists them."
            )
        return tuple(grant.revoked() if is_named(grant) else grant for grant in grants)

    scope = _read_scope(context)
    with context.outbox.requesting(Change(f"the revocation of {', '.join(names)}", advice=_LIST_ADVICE)):
        former_grants = _change_grants(context, scope, without_named)
    named = tuple(filter(is_named, former_grants))
    revoked = tuple(grant for grant in named if not grant.is_revoked) or named
    lines = tuple(f"The file {grant.id} of {grant.name} is revoked{' already' * grant.is_revoked}." for grant in revoked)
    table = Table(("Name", "ID"), tuple((grant.name, grant.id) for grant in revoked))
    outcomes = {True: Outcome.ALREADY, False: Outcome.DONE}
    rows = [{"name": grant.name, "id": grant.id, "result": str(outcomes[grant.is_revoked])} for grant in revoked]
    return CommandOutput(lines, table, rows)


def _change_grants(context: CommandContext, scope: str, change: Callable[[Grants], Grants]) -> Grants:
    """Stores the changed grants, and returns the former ones. It starts over if another command writes in between."""
    store = context.store(scope)
    deadline = context.deadline()
    while True:
        grants, revision = store.read_grants(budget=context.budget())
        changed = change(grants)
        if changed == grants or isinstance(store.write_grants(changed, expect=revision, budget=context.budget()), Applied):
            return grants
        if context.clock.now() >= deadline:
            raise RequestRefused("nothing was stored: other commands keep changing the access files", hint="Try again.")


def _format_expiry(grant: Grant) -> str:
    return times.to_text(times.local_time(grant.expires))


def _render(grants: Grants, now: Wall) -> CommandOutput:
    rows = tuple(
        (
            grant.name,
            grant.id,
            grant.right,
            _format_expiry(grant),
            "valid" if grant.is_valid(now) else "expired",
            grant.issued_by,
        )
        for grant in grants
    )
    table = Table(("Name", "ID", "May", "Expires", "State", "Issued by"), rows)
    records = [dict(zip(("name", "id", "may", "expires", "state", "issued_by"), row, strict=True)) for row in rows]
    return CommandOutput((table if rows else "There is no access file.",), table, records)
