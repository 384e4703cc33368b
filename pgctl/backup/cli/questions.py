"""Has the options that describe a repository, and asks for what is missing. No option takes a secret itself."""

import getpass
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import click

from pgctl.backup import kinds, repository, tuning
from pgctl.backup.kinds import CredentialSources, Kind, RepositoryOptions
from pgctl.backup.repository import Repository
from pgctl.cli import options
from pgctl.cli.output import prompt
from pgctl.config import load
from pgctl.primitives.errors import UsageError

F = TypeVar("F", bound=Callable[..., Any])

_read_file = partial(options.read_file, limit=512 * 1024)
_OPTIONS = (
    click.option("--endpoint", metavar="HOST[:PORT]", help="The storage server, with TLS.  [default: that of the cloud]"),
    click.option("--region", metavar="NAME", help="S3: the bucket's region.  [env: AWS_REGION; default: us-east-1]"),
    click.option("--key-id", metavar="ID", help="S3: the access key.  [env: AWS_ACCESS_KEY_ID]"),
    click.option("--account", metavar="NAME", help="Azure: the storage account.  [env: AZURE_STORAGE_ACCOUNT]"),
    click.option(
        "--secret-file",
        metavar="PATH",
        help="A file with the secret or key; - for stdin.  "
        "[env: AWS_SECRET_ACCESS_KEY, AZURE_STORAGE_KEY, GOOGLE_APPLICATION_CREDENTIALS]",
    ),
    click.option("--identity", is_flag=True, help="Use the identity that the cloud gives each host or Pod, and no key."),
    click.option("--known-hosts", metavar="PATH", help="SFTP: a file with the server's host keys, as ssh writes it."),
    click.option("--ca-file", metavar="PATH", help="Verify the storage server by this CA.  [default: the system's]"),
    click.option("--passphrase-file", metavar="PATH", help="A file with the backups' passphrase.  [env: PGCTL_PASSPHRASE]"),
    click.option(
        "--option",
        "extra",
        multiple=True,
        metavar="[COMMAND:]NAME=VALUE",
        help="An option of pgBackRest, or of one of its commands: archive-push:process-max=8.",
    ),
)


def repository_options(command: F) -> F:
    """Adds the options whose values are the fields of `RepositoryOptions`."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def read_repository(
    text: str, cli_options: RepositoryOptions, salt: str, *, needs_permanent_keys: bool = True
) -> Repository:
    """Returns the repository that the command line describes, and asks for credentials that are missing.

    `text` is the repository's location. The passphrase is empty unless one was given. `salt` goes into the hash by which
    the DCS identifies the keys. `needs_permanent_keys` means that the cluster keeps using the keys, so temporary ones will
    not do. Call this before root becomes another user, who could not read root's files. Raises UsageError, PgctlError.
    """
    extra_options, command_options = tuning.read_options(cli_options.extra)
    without_keys = Repository(repository.read_location(text), passphrase="", options={}, salt=salt)
    kind = without_keys.parts.kind  # the kind of storage, such as S3, SFTP or a directory
    _require_applicable(without_keys.location, kind, cli_options)
    sources = CredentialSources(
        options=cli_options,
        variables=load.environment(),
        needs_permanent_keys=needs_permanent_keys,
        interactive=prompt.is_interactive(),
        ask=_ask,
        ask_secret=ask_secret,
        read_file=_read_file,
    )
    passphrase = _read_passphrase(sources)
    ca = _read_ca(cli_options.ca_file)
    # `access` has the credentials, as options of pgBackRest and as key files. --option overrides those options.
    access = kind.read_access(sources, {**without_keys.parts.options, **extra_options})
    return without_keys._replace(
        passphrase=passphrase,
        options={**access.options, **extra_options},
        ca=ca,
        key_files=access.files,
        command_options=command_options,
    )


def _require_applicable(location: str, kind: Kind, cli_options: RepositoryOptions) -> None:
    """Raises UsageError for an option that would have no effect."""
    # These are fields of `RepositoryOptions`. The last two apply to any kind of storage; `extra` holds --option.
    applicable = (*kind.applicable_options, "passphrase_file", "extra")
    inapplicable = [
        f"--{name.replace('_', '-')}" for name, value in cli_options._asdict().items() if value and name not in applicable
    ]
    if inapplicable:
        raise UsageError(
            f"{location} is {kind.title}, and {inapplicable[0]} does not apply to that", hint=repository.FORMS_HINT
        )
    if cli_options.identity and (cli_options.key_id or cli_options.secret_file):
        raise UsageError("--identity needs no key", hint="Leave out --key-id and --secret-file, or --identity.")


def _read_passphrase(sources: CredentialSources) -> str:
    if path := sources.options.passphrase_file:
        return kinds.require_one_line(_read_file(path), path)
    value = sources.variables.get("PGCTL_PASSPHRASE")
    return kinds.require_one_line(value, "PGCTL_PASSPHRASE") if value else ""


def _read_ca(path: str | None) -> str:
    text = _read_file(path) if path else ""
    if path and "-----BEGIN CERTIFICATE-----" not in text:
        raise UsageError(f"{path} holds no certificate", hint="It must be in PEM format.")
    return text


def _ask(what: str, option: str) -> str:
    return prompt.ask(f"{what}: ", f"Use {option}.").strip()


def ask_secret(what: str, option: str) -> str:
    """Asks for a secret without echo, with `what` as the prompt.

    Raises UsageError where nobody can answer. The error's hint names `option`, which takes the secret from a file.
    """
    try:
        if prompt.is_interactive():
            return kinds.require_one_line(getpass.getpass(f"{what}: ", stream=sys.stderr), "the answer")
    except EOFError:
        pass
    uncapitalized = what[0].lower() + what[1:]
    raise UsageError(f"{uncapitalized} is needed", hint=f"Name a file that holds it: {option} PATH.")
