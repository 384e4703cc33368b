"""`pgctl rotate`: change the passwords or the CA of a cluster that `setup` has made."""

from contextlib import closing

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt
from pgctl.primitives.errors import ConfigError, ExitCode, RequestRefused, StoreUnreachable, UsageError
from pgctl.primitives.units import Seconds
from pgctl.setup import ca, configuration, contact, etcd_members, host, next_host, x509
from pgctl.setup.admission import Request
from pgctl.setup.cli import hosts, outcome, rotation
from pgctl.setup.cli.hosts import LAYOUT
from pgctl.setup.cli.rotation import Rotation
from pgctl.setup.rotation import authority, passwords, succession
from pgctl.setup.rotation.progress import Secret
from pgctl.setup.steps import File, systemctl

_LONGEST = 64 * 1024
_BY_HAND = "docs/how-to/secrets.md has the steps for other clusters."
_FILE = click.Path(dir_okay=False)


@options.command("rotate", formatted=False)
@click.argument("what", type=click.Choice([each.value for each in Secret]))
@click.option("--cert", type=_FILE, metavar="FILE", help="Your own CA's certificate, followed by those above it.")
@click.option("--key", type=_FILE, metavar="FILE", help="Its key, which every member gets.")
@click.option(
    "--witness", nargs=2, metavar="HOST TOKEN", help="Get the new certificate on a witness. `rotate ca` prints the values."
)
@hosts.yes
def rotate(
    context: CommandContext, what: str, cert: str | None, key: str | None, witness: tuple[str, str] | None, yes: bool
) -> ExitCode:
    """Change the cluster's own passwords, or its CA, on all hosts.

    Run it on any one member; clients keep working. `passwords` are those of the agents' roles and of the REST API, not
    those of applications. `ca` makes a new CA, or takes yours. If a run is interrupted, the next one continues it.

    The command ends when no member accepts the old secret, commits work, and the standbys stream. With --witness it ends
    when etcd answers again.
    """
    if what != Secret.CA and (cert or key or witness):
        raise UsageError("--cert, --key and --witness belong to `rotate ca`")
    if bool(cert) != bool(key) or (cert and witness):
        raise UsageError("give both --cert and --key, or --witness alone")
    given = None
    if cert and key:  # before root becomes the owner, who could not read root's files
        given = options.read_file(key, limit=_LONGEST), options.read_file(cert, limit=_LONGEST)
        succession.check(*given, context.clock.wall())
    hosts.act_as_owner(keep_root=bool(witness))
    text = host.text_of(LAYOUT.configuration) or ""
    if configuration.section(text, "ctl").get("cacert") != LAYOUT.ca_certificate:
        raise ConfigError("this host is in no cluster that `pgctl setup` has made", hint=_BY_HAND)
    if bool(witness) == bool(configuration.section(text, "postgresql")):
        raise UsageError(f"this host is {'no' if witness else 'a'} witness", hint=f"On a member run `pgctl rotate {what}`.")
    hosts.use_file_of_agent(context)
    if witness:
        _witness(context, text, *witness)
        return ExitCode.DONE
    before = context.read_cluster(event_history=False)
    if what == Secret.CA:
        _ca(context, given, yes=yes)
    else:
        _passwords(context, text, yes=yes)
    context.hint_if_interrupted = "The change is complete. `pgctl status` shows whether the cluster serves."
    with closing(CommandContext()) as renewed:  # the first one still has the old passwords and certificates
        renewed.options = context.options
        return outcome.confirm(renewed, before)


def _confirm(context: CommandContext, change: Rotation, plan: str, *, yes: bool) -> None:
    context.print_message(f"A change is half done, and this finishes it. {plan}" if change.holder else plan)
    if not yes:
        prompt.confirm("Continue?", hint="Use --yes to skip the question.")


def _passwords(context: CommandContext, text: str, *, yes: bool) -> None:
    change = Rotation(context, Secret.PASSWORDS)
    found = tuple(passwords.accounts(text))
    if not any(each.path == passwords.SUPERUSER for each in found):
        raise ConfigError(f"{LAYOUT.configuration} has no name and password of the superuser", hint=_BY_HAND)
    roles, api = (", ".join({each.username: 0 for each in found if each.is_role == role}) for role in (True, False))
    plan = f"The roles {roles} and the REST accounts {api} get new passwords on {', '.join(change.members)}."
    _confirm(context, change, f"{plan} Other programs that use them, such as Prometheus, then need the new ones.", yes=yes)
    change.run(rotation.new_passwords)
    context.print_message(
        f"The new passwords are in {LAYOUT.configuration} on every member. Applications keep theirs.",
        "Give them to whoever else uses these accounts: Prometheus (restapi.reader), scripts, an unpaired standby cluster.",
    )
    _mention_access_files(context, "stay valid")


def _ca(context: CommandContext, given: tuple[str, str] | None, *, yes: bool) -> None:
    change = Rotation(context, Secret.CA)
    files = host.required_text(LAYOUT.ca_certificate), host.required_text(LAYOUT.ca_key)
    has_it = given is not None and change.has(ca.mark(given[1]))
    if has_it and change.holder is None:
        context.print_message("The cluster has this CA already.")
        return
    if given and change.holder and not has_it:
        hint = "Finish it first: pgctl rotate ca, without --cert and --key."
        raise RequestRefused(f"a change of the CA is half done on {change.holder}", hint=hint)
    source = f'"{x509.subject_of(given[1])}"' if given else "the new CA"
    plan = f"{', '.join(change.members)} get certificates from {source}."
    plan += " Every member gets its key, and every certificate that it signs counts as a member's." if given else ""
    plan += " etcd restarts on one host after the other." if context.own_etcd else ""
    _confirm(context, change, plan, yes=yes)
    now = context.clock.wall()
    change.run(lambda: succession.new_key_file(*(given or succession.new_ca(now)), *files, now))
    context.print_message(
        f'The CA is now "{x509.subject_of(authority.read_anchor(LAYOUT))}". Earlier join tokens no longer work.',
        f"Give {LAYOUT.ca_certificate}{', or your root certificate,' if given else ''} to all clients (sslrootcert). "
        "The previous one works for them until the next change.",
        "Client certificates that the old CA has signed no longer work.",
    )
    _mention_access_files(
        context, "trust a former CA. Those of the previous one work until the next change, so replace them"
    )


def _mention_access_files(context: CommandContext, fate: str) -> None:
    """Names the files, because whoever had the old secrets could make one."""
    try:
        grants, _ = context.store(context.scope(None)).read_grants(budget=context.budget())
    except StoreUnreachable as error:
        context.warn(f"the access files could not be read, so check them with `pgctl access`: {error}")
        return
    if names := sorted({grant.name for grant in grants if grant.is_valid(context.clock.wall())}):
        context.print_message(f"The access files of {', '.join(names)} {fate}. To end one: `pgctl access revoke NAME`")


def _witness(context: CommandContext, text: str, member: str, token: str) -> None:
    """Gets a certificate as at its join, but only from a member that its old CA vouches for."""
    (fingerprint, secret), name = next_host.read_token(token), configuration.scope_and_name(text)[1]
    store = configuration.section(text, "etcd3")
    own = configuration.own_store_host(host.required_text(LAYOUT.etcd))
    for each in etcd_members.read_voting_members(store, context.clock, Seconds(5.0)):
        if each.problem and each.name != name:
            raise RequestRefused(f"etcd on {each.name} is unreachable, so this one may not restart", detail=each.problem)
    anchor = contact.find_ca(member, fingerprint)
    asked = host.required_text(LAYOUT.request)
    request = Request(secret, name, contact.rest_address(own)[0], asked, context.clock.wall(), True, host.own_addresses())
    answer = contact.request_admission(member, request, LAYOUT.ca_certificate, context.clock)
    context.hint_if_interrupted = hosts.CONTINUE
    host.Worker(LAYOUT).run(
        [
            File(LAYOUT.certificate, answer.certificate, 0o644),
            File(LAYOUT.ca_certificate, anchor, 0o644),
            systemctl("restart", "pgctl-etcd"),
            hosts.etcd_answers(context, {**store, "hosts": [own]}),
        ]
    )
    context.print_message(f"{name} has a certificate of the new CA. Now run `pgctl rotate ca` on a member again.")
