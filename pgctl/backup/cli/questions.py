"""The options that describe a repository, and the questions for those that are missing. No option takes a secret itself."""

import getpass
import re
import sys
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

import click

from pgctl.backup import repository, tuning
from pgctl.cli import options
from pgctl.cli.output import prompt
from pgctl.config import load
from pgctl.model import addresses
from pgctl.primitives.errors import UsageError

F = TypeVar("F", bound=Callable[..., Any])

_LONGEST = 512 * 1024
_OPTIONS = (
    click.option("--endpoint", metavar="HOST[:PORT]", help="The S3 server, which needs TLS.  [default: that of AWS]"),
    click.option("--region", metavar="NAME", help="The bucket's region.  [env: AWS_REGION; default: us-east-1]"),
    click.option("--key-id", metavar="ID", help="The S3 access key.  [env: AWS_ACCESS_KEY_ID]"),
    click.option("--secret-file", metavar="PATH", help="A file with its secret; - for stdin.  [env: AWS_SECRET_ACCESS_KEY]"),
    click.option("--ca-file", metavar="PATH", help="Verify the S3 server by this CA.  [default: the system's]"),
    click.option("--passphrase-file", metavar="PATH", help="A file with the backups' passphrase.  [env: PGCTL_PASSPHRASE]"),
    click.option("--option", "extra", multiple=True, metavar="NAME=VALUE", help="Another option of pgBackRest."),
)


def repository_options(command: F) -> F:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


class Given(NamedTuple):
    """The values of `repository_options`."""

    endpoint: str | None
    region: str | None
    key_id: str | None
    secret_file: str | None
    ca_file: str | None
    passphrase_file: str | None
    extra: tuple[str, ...]


def read(text: str, given: Given, salt: str, *, lasting: bool = True) -> repository.Repository:
    """The repository at this location; its passphrase is empty unless one was given. Raises UsageError, PgctlError.

    `lasting`: the cluster keeps using its keys. Call it before root becomes another user, who could not read root's files.
    """
    location, extra = repository.read_location(text), dict(map(tuning.read_option, given.extra))
    passphrase = _secret(given.passphrase_file, "PGCTL_PASSPHRASE")
    found = repository.Repository(location, passphrase, extra, salt=salt)
    if not found.is_bucket:
        if any(given[:5]):
            raise UsageError(
                f"{location} is a directory, and options for S3 were given", hint="A bucket is s3://BUCKET/PATH."
            )
        return found
    ca = options.read_file(given.ca_file, limit=_LONGEST) if given.ca_file else ""
    if given.ca_file and "-----BEGIN CERTIFICATE-----" not in ca:
        raise UsageError(f"{given.ca_file} holds no certificate", hint="It must be in PEM format.")
    keyed = "repo1-s3-key-type" not in extra
    token = _session_token(lasting=lasting) if keyed and not given.key_id else {}
    return found._replace(options=_of_bucket(given, keyed=keyed) | token | extra, ca=ca)


def _session_token(*, lasting: bool) -> dict[str, str]:
    """The token that goes with a temporary key in the environment."""
    token = load.environment().get("AWS_SESSION_TOKEN", "").strip()
    if token and lasting:
        raise UsageError(
            "AWS_SESSION_TOKEN is set, so the key is a temporary one",
            detail="when it expires no WAL is archived any more",
            hint="Name a permanent key with --key-id and --secret-file, or use the hosts' role: "
            "--option repo1-s3-key-type=auto.",
        )
    return {"repo1-s3-token": _one_line(token, "AWS_SESSION_TOKEN", _LONGEST)} if token else {}


def _of_bucket(given: Given, *, keyed: bool) -> dict[str, str]:
    variables = load.environment()
    endpoint, region = given.endpoint or variables.get("AWS_ENDPOINT_URL"), given.region or variables.get("AWS_REGION")
    if not endpoint and not region and prompt.on_terminal():
        endpoint = prompt.ask("The S3 server, as HOST[:PORT] [AWS]: ", "Use --endpoint.").strip()
        region = prompt.ask("The bucket's region [us-east-1]: ", "Use --region.").strip()
    region = _one_line(region or "us-east-1", "--region")
    name = (endpoint or f"s3.{region}.amazonaws.com").removeprefix("https://").rstrip("/")
    place = addresses.split(name, 443) if re.fullmatch(r"[\w.:\[\]-]+", name) else None
    if place is None:
        raise UsageError(f'"{name}" is not an S3 server', hint="Write --endpoint HOST[:PORT]. The server must offer TLS.")
    found = {"repo1-s3-endpoint": place[0], "repo1-storage-port": str(place[1]), "repo1-s3-region": region}
    found["repo1-s3-uri-style"] = "host" if place[0].endswith(".amazonaws.com") else "path"
    if keyed:
        key = given.key_id or variables.get("AWS_ACCESS_KEY_ID") or prompt.ask("The S3 access key: ", "Use --key-id.")
        found["repo1-s3-key"] = _one_line(key, "the access key")
        found["repo1-s3-key-secret"] = _secret(given.secret_file, "AWS_SECRET_ACCESS_KEY") or ask_secret(
            "The secret of the access key", "--secret-file"
        )
    return found


def _secret(path: str | None, variable: str) -> str:
    if path:
        return _one_line(options.read_file(path, limit=_LONGEST), path)
    value = load.environment().get(variable)
    return _one_line(value, variable) if value else ""


def ask_secret(what: str, option: str) -> str:
    """Asks without echo. Raises UsageError where nobody can answer."""
    try:
        if prompt.on_terminal():
            return _one_line(getpass.getpass(f"{what}: ", stream=sys.stderr), "the answer")
    except EOFError:
        pass
    raise UsageError(f"{what[0].lower()}{what[1:]} is needed", hint=f"Name a file that holds it: {option} PATH.")


def _one_line(text: str, what: str, longest: int = 1024) -> str:
    """pgBackRest's file has no quoting."""
    if not text.strip() or not text.strip().isprintable() or len(text) > longest:
        raise UsageError(f"{what} must be one line of text")
    return text.strip()
