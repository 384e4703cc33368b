"""Implements `pgctl rotate`, which changes the passwords or the CA of a cluster that `setup` has made.

A witness is a host that runs only etcd. It has no agent that could take part, so it fetches its new certificate with
--witness. A mark is a hash that identifies a secret.
"""

from functools import partial
from typing import NamedTuple

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.model.overview.announcement import Announcement
from pgctl.primitives.errors import ConfigError, RequestRefused, StoreUnreachable, UsageError
from pgctl.primitives.units import Seconds
from pgctl.setup.certificates import ca, x509
from pgctl.setup.certificates.admission import Request
from pgctl.setup.cli import hosts, outcome, rotation
from pgctl.setup.cli.hosts import LAYOUT
from pgctl.setup.cli.rotation import Rotation
from pgctl.setup.etcd import etcd_members
from pgctl.setup.files import configuration
from pgctl.setup.membership import contact, next_host
from pgctl.setup.rotation import authority, passwords, succession
from pgctl.setup.rotation.progress import Secret
from pgctl.setup.system import host
from pgctl.setup.system.steps import File, Step, systemctl

_MAX_FILE_BYTES = 64 * 1024
_MANUAL_STEPS_HINT = "docs/how-to/secrets.md has the steps for other clusters."
_ROOT_WARNING = (
    'clients that trust only "{}" will not connect any more. '
    "First give them {}, or name another CA below that root with --cert and --key."
)
_BACKUP_WARNING = (
    "the new secrets go into the backup repository, whose keys and passphrase every member has had. If a host was stolen, "
    "shut it out of the repository first: docs/how-to/secrets.md#after-a-stolen-host"
)
_IF_UNFINISHED = "A change that is not finished is safe, but cannot be withdrawn. The same command finishes it."
_FILE = click.Path(dir_okay=False)


class _SuppliedCa(NamedTuple):
    """The texts of the files that --key and --cert name."""

    key: str
    certificate: str


@options.command("rotate")
@click.argument("what", type=click.Choice([secret.value for secret in Secret]))
@click.option("--cert", type=_FILE, metavar="FILE", help="Your own CA's certificate, followed by those above it.")
@click.option("--key", type=_FILE, metavar="FILE", help="Its key, which every member gets.")
@click.option(
    "--witness", nargs=2, metavar="HOST TOKEN", help="Get the new certificate on a witness. `rotate ca` prints the values."
)
@hosts.yes
def rotate(
    context: CommandContext, what: str, cert: str | None, key: str | None, witness: tuple[str, str] | None, yes: bool
) -> None:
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
    # The files are read before root becomes the owner, who could not read root's files.
    supplied_ca = _read_supplied_ca(context, key_path=key, certificate_path=cert) if cert and key else None
    hosts.act_as_owner(keep_root=bool(witness))  # a witness restarts its etcd itself
    config_text = host.text_of(LAYOUT.configuration) or ""
    _check_host(config_text, what, has_witness_option=bool(witness))
    hosts.use_file_of_agent(context)
    if witness:
        _renew_witness_certificate(context, config_text, *witness)
        return
    cluster_before = context.read_cluster(event_history=False)
    if what == Secret.CA:
        _rotate_ca(context, supplied_ca, yes=yes)
    else:
        _rotate_passwords(context, yes=yes)
    context.reopen()  # it still has the old passwords and certificates
    outcome.confirm(context, cluster_before)


def _read_supplied_ca(context: CommandContext, *, key_path: str, certificate_path: str) -> _SuppliedCa:
    """Reads the user's own CA, and checks that the cluster can use it."""
    key = options.read_file(key_path, limit=_MAX_FILE_BYTES)
    certificate = options.read_file(certificate_path, limit=_MAX_FILE_BYTES)
    succession.check(key, certificate, context.clock.wall())
    return _SuppliedCa(key, certificate)


def _check_host(config_text: str, what: str, *, has_witness_option: bool) -> None:
    """Fails unless `setup` has made this host's cluster, and --witness is given on a witness and nowhere else."""
    if configuration.section(config_text, "ctl").get("cacert") != LAYOUT.ca_certificate:
        raise ConfigError("this host is in no cluster that `pgctl setup` has made", hint=_MANUAL_STEPS_HINT)
    is_witness_host = not configuration.section(config_text, "postgresql")
    if has_witness_option != is_witness_host:
        problem = "this host is a witness" if is_witness_host else "this host is no witness"
        raise UsageError(problem, hint=f"On a member run `pgctl rotate {what}`.")


def _proposal(change: Rotation, plan: str, *warnings: str) -> Proposal[Rotation | None]:
    has_backups = change.cluster.settings.postgresql.get("backup_repository")
    announcement = Announcement(
        "rotation",
        (f"A change is half done, and this finishes it. {plan}" if change.unfinished_on else plan,),
        question="Continue?",
        warnings=(*warnings, _BACKUP_WARNING) if has_backups else warnings,
        premises=change.premises,
        if_unfinished=_IF_UNFINISHED,
    )
    return Proposal(announcement, change)


def _propose_passwords(context: CommandContext) -> Proposal[Rotation | None]:
    change = Rotation(context, Secret.PASSWORDS)
    config_text = host.required_text(LAYOUT.configuration)
    accounts = tuple(passwords.accounts(config_text))
    if not any(account.path == passwords.SUPERUSER for account in accounts):
        raise ConfigError(f"{LAYOUT.configuration} has no name and password of the superuser", hint=_MANUAL_STEPS_HINT)
    roles = ", ".join(dict.fromkeys(account.username for account in accounts if account.is_role))
    rest_accounts = ", ".join(dict.fromkeys(account.username for account in accounts if not account.is_role))
    plan = f"The roles {roles} and the REST accounts {rest_accounts} get new passwords on {', '.join(change.members)}."
    return _proposal(change, f"{plan} Other programs that use them, such as Prometheus, then need the new ones.")


def _rotate_passwords(context: CommandContext, *, yes: bool) -> None:
    change = consent.obtain_aloud(context, partial(_propose_passwords, context), force=yes)
    assert change is not None, "new passwords are never in use already"
    change.run(rotation.new_passwords)
    context.print_message(
        f"The new passwords are in {LAYOUT.configuration} on every member. Applications keep theirs.",
        "Give them to whoever else uses these accounts: Prometheus (restapi.reader), scripts, an unpaired standby cluster.",
    )
    _mention_access_files(context, "stay valid")


def _propose_ca(context: CommandContext, supplied_ca: _SuppliedCa | None) -> Proposal[Rotation | None]:
    """Proposes the change of the CA, or None if the cluster has the user's own CA already. Raises PgctlError."""
    change = Rotation(context, Secret.CA)
    is_supplied_ca_in_use = supplied_ca is not None and change.has_secret(ca.mark(supplied_ca.certificate))
    if is_supplied_ca_in_use and change.unfinished_on is None:
        return Proposal(Announcement("rotation", premises=change.premises), None)
    # An unfinished rotation to another CA cannot be withdrawn, so it must be finished first.
    if supplied_ca and change.unfinished_on and not is_supplied_ca_in_use:
        hint = "Finish it first: pgctl rotate ca, without --cert and --key."
        raise RequestRefused(f"a change of the CA is half done on {change.unfinished_on}", hint=hint)
    root = succession.abandoned_root(host.required_text(LAYOUT.ca_key), supplied_ca.certificate if supplied_ca else "")
    # A rotation that is half done makes no further CA.
    warnings = [_ROOT_WARNING.format(root, LAYOUT.ca_certificate)] if root and not change.unfinished_on else []
    return _proposal(change, _describe_ca_change(context, change, supplied_ca), *warnings)


def _rotate_ca(context: CommandContext, supplied_ca: _SuppliedCa | None, *, yes: bool) -> None:
    """Changes the CA on all members. `supplied_ca` is the user's own CA; without one a new CA is made."""
    change = consent.obtain_aloud(context, partial(_propose_ca, context, supplied_ca), force=yes)
    if change is None:
        context.print_message("The cluster has this CA already.")
        return
    old_certificate = host.required_text(LAYOUT.ca_certificate)
    old_key = host.required_text(LAYOUT.ca_key)
    now = context.clock.wall()

    def make_key_file() -> str:
        """Returns the secret that the members receive: the text of the new CA's key file."""
        new_key, new_certificate = supplied_ca or succession.new_ca(now)
        return succession.new_key_file(new_key, new_certificate, old_certificate, old_key, now)

    change.run(make_key_file)
    context.print_message(
        f'The CA is now "{x509.subject_of(authority.read_anchor(LAYOUT))}". Earlier join tokens no longer work.',
        f"Give {LAYOUT.ca_certificate}{', or your root certificate,' if supplied_ca else ''} to all clients (sslrootcert). "
        "The previous one works for them until the next change.",
        "Client certificates that the old CA has signed no longer work.",
    )
    _mention_access_files(
        context, "trust a former CA. Those of the previous one work until the next change, so replace them"
    )


def _describe_ca_change(context: CommandContext, change: Rotation, supplied_ca: _SuppliedCa | None) -> str:
    """Returns the sentences that tell the user what the change of the CA will do."""
    source = f'"{x509.subject_of(supplied_ca.certificate)}"' if supplied_ca else "the new CA"
    plan = f"{', '.join(change.members)} get certificates from {source}."
    if supplied_ca:
        plan += " Every member gets its key, and every certificate that it signs counts as a member's."
    if context.own_etcd:
        plan += " etcd restarts on one host after the other."
    return plan


def _mention_access_files(context: CommandContext, consequence: str) -> None:
    """Names the valid access files, because whoever had the old secrets could have made one.

    `consequence` completes the sentence "The access files of alice ...".
    """
    try:
        grants, _ = context.store(context.scope(None)).read_grants(budget=context.budget())
    except StoreUnreachable as error:
        context.warn(f"the access files could not be read, so check them with `pgctl access`: {error}")
        return
    if names := sorted({grant.name for grant in grants if grant.is_valid(context.clock.wall())}):
        context.print_message(
            f"The access files of {', '.join(names)} {consequence}. To end one: `pgctl access revoke NAME`"
        )


def _renew_witness_certificate(context: CommandContext, config_text: str, member: str, token: str) -> None:
    """Gets this witness a certificate of the new CA, and restarts its etcd.

    The witness asks `member` as it did when it joined, but trusts that member only if the witness's old CA vouches for it.
    """
    fingerprint, secret = next_host.read_token(token)
    _, name = configuration.scope_and_name(config_text)
    etcd_section = configuration.section(config_text, "etcd3")
    own_endpoint = configuration.own_store_host(host.required_text(LAYOUT.etcd))
    for status in etcd_members.read_voting_members(etcd_section, context.clock, Seconds(5.0)):
        if status.problem and status.name != name:
            raise RequestRefused(f"etcd on {status.name} is unreachable, so this one may not restart", detail=status.problem)
    new_ca_certificate = contact.find_ca(member, fingerprint)
    signing_request = host.required_text(LAYOUT.request)
    request = Request(
        secret=secret,
        name=name,
        address=contact.rest_address(own_endpoint)[0],
        certificate=signing_request,
        time=context.clock.wall(),
        witness=True,
        also=host.own_addresses(),
    )
    context.outbox.announcement = Announcement("renewal", if_unfinished=hosts.CONTINUE)
    with context.outbox.carrying_out(f"the renewal of the certificate of {name}"):
        answer = contact.request_admission(member, request, LAYOUT.ca_certificate, context.clock, hosts.outlet(context))
        steps: list[Step] = [
            File(LAYOUT.certificate, answer.certificate, 0o644),
            File(LAYOUT.ca_certificate, new_ca_certificate, 0o644),
            systemctl("restart", "pgctl-etcd"),
            hosts.etcd_wait_step(context, {**etcd_section, "hosts": [own_endpoint]}),
        ]
        hosts.run_steps(context, steps)
    context.print_message(f"{name} has a certificate of the new CA. Now run `pgctl rotate ca` on a member again.")
