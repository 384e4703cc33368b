"""Describes the kinds of repository: how a URL names one, and which options of pgBackRest its credentials become.

A new kind is an entry in `KINDS`. This module does no I/O of its own: `CredentialSources` has the functions that ask the
user and read files. Source: pgBackRest's configuration reference and release notes, 2.45 to 2.60; the variables of each
cloud's command line.
"""

import base64
import hmac
import re
from collections.abc import Callable, Mapping
from datetime import datetime
from types import MappingProxyType
from typing import NamedTuple

from pgctl.backup import azure, tuning
from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import UsageError

FILE_OPTIONS = {
    "gcs-key.json": "repo1-gcs-key",
    "sftp-key": "repo1-sftp-private-key-file",
    "known_hosts": "repo1-sftp-known-host",
}
"""The credentials that pgBackRest reads from files: the name of each on a member → the option with its path."""
BLOCK_INCREMENTS = ("2.50", "block incremental backups")
"""Versions from 2.46 on accept them too, but can read a block short when they restore it."""
SAFE_ASYNCHRONOUS_FETCH = "2.59"
"""With an earlier pgBackRest an asynchronous archive-get can fail at a timeline switch."""
SAFE_BLOCK_INCREMENTS = "2.54.2"
"""An earlier pgBackRest can write block increments that do not restore, as after bundles were turned off."""
_NEWER_OPTIONS = {
    (tuning.BLOCK_INCREMENTAL, "y"): BLOCK_INCREMENTS,
    ("repo1-azure-key-type", "auto"): ("2.58", "Azure's managed identities"),
    ("repo1-s3-key-type", "pod-id"): ("2.58", "EKS Pod Identity"),
    ("repo1-gcs-key-type", "web-id"): ("2.60", "Workload Identity Federation"),
    ("repo1-sftp-host-key-check-type", "strict"): ("2.48", "SFTP with a verified host key"),
}
"""(option, value) → the first version of pgBackRest that knows it, and the name of the feature."""
AS_OF_OPTION = "repo-target-time"
_LONGEST_TOKEN = 16 * 1024


class RepositoryOptions(NamedTuple):
    """These are the values of the command-line options that describe a repository."""

    endpoint: str | None = None
    region: str | None = None
    key_id: str | None = None
    secret_file: str | None = None
    ca_file: str | None = None
    passphrase_file: str | None = None
    extra: tuple[str, ...] = ()
    """The values of --option, each `[COMMAND:]NAME=VALUE`."""
    account: str | None = None
    known_hosts: str | None = None
    identity: bool = False


class CredentialSources(NamedTuple):
    """Credentials come from the command's options, from environment variables, from files, or from the user.

    The functions raise PgctlError. `ask` and `ask_secret` take the question, and the option that would have answered it.
    """

    options: RepositoryOptions
    variables: Mapping[str, str]
    needs_permanent_keys: bool
    """Whether the cluster keeps using the credentials."""
    interactive: bool
    ask: Callable[[str, str], str]
    ask_secret: Callable[[str, str], str]
    read_file: Callable[[str], str]

    def first_variable(self, *names: str) -> str:
        """Returns the value of the first of these environment variables that is set."""
        return next((value for name in names if (value := self.variables.get(name, "").strip())), "")

    def secret(self, what: str, from_environment: str) -> str:
        """Returns the secret in the file of --secret-file, or else `from_environment`, or else the user's answer."""
        if self.options.secret_file:
            return require_one_line(self.read_file(self.options.secret_file), self.options.secret_file)
        return (
            require_one_line(from_environment, what.lower()) if from_environment else self.ask_secret(what, "--secret-file")
        )


class Access(NamedTuple):
    """How a member reaches a repository: options of pgBackRest, and the texts of the files in FILE_OPTIONS."""

    options: Mapping[str, str]
    files: Mapping[str, str] = MappingProxyType({})


class Kind(NamedTuple):
    """This is one kind of repository, such as an S3 bucket or a directory."""

    scheme: str
    type: str
    """pgBackRest's name for it."""
    title: str
    """Its name in messages."""
    url_form: str
    authority: str
    """The pattern of what stands between the scheme and the path. A group `a_b` becomes the option `repo1-TYPE-a-b`."""
    applicable_options: tuple[str, ...]
    """The fields of `RepositoryOptions` that apply to it, besides the passphrase and the extra options."""
    read_access: Callable[[CredentialSources, Mapping[str, str]], Access]
    """Collects the credentials. Its second argument has the options preset by the URL and --option. Raises PgctlError."""
    keeps_versions: bool = False
    """Whether such a server can keep the former versions of its files."""


def require_one_line(text: str, what: str, longest: int = 1024) -> str:
    """Returns the text without surrounding blanks. Raises UsageError unless it fits on a line of pgbackrest.conf."""
    if not text.strip() or not text.strip().isprintable() or len(text) > longest:
        raise UsageError(f"{what} must be one line of text")
    return text.strip()


def without_secrets(url: str) -> str:
    """Returns what an error may quote of a URL, which may have a password or a signature, or be a connection string."""
    without_password = re.sub("(?<=//)([^/@:]*):[^/]*@", r"\1:<redacted>@", url)  # in //USER:PASSWORD@HOST
    return re.split("[?=]", without_password)[0]  # the secrets of a query or a connection string come after these


def _host_and_port(endpoint: str, what: str) -> tuple[str, int]:
    name = endpoint.removeprefix("https://").rstrip("/")
    address = addresses.split(name, 443) if re.fullmatch(r"[\w.:\[\]-]+", name) else None
    if address is None:
        hint = "Write --endpoint HOST[:PORT]. The server must offer TLS."
        raise UsageError(f'"{without_secrets(name)}" is not {what}', hint=hint)
    return address


def _read_s3_access(sources: CredentialSources, preset: Mapping[str, str]) -> Access:
    endpoint = sources.options.endpoint or sources.first_variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")
    region = sources.options.region or sources.first_variable("AWS_REGION", "AWS_DEFAULT_REGION")
    if not endpoint and not region and sources.interactive:
        endpoint = sources.ask("The S3 server, as HOST[:PORT] [AWS]", "--endpoint")
        region = sources.ask("The bucket's region [us-east-1]", "--region")
    region = require_one_line(region or "us-east-1", "--region")
    host, port = _host_and_port(endpoint or f"s3.{region}.amazonaws.com", "an S3 server")
    # No certificate covers a host name that begins with a bucket which has a dot in its name.
    is_bucket_in_host_name = host.endswith(".amazonaws.com") and "." not in preset["repo1-s3-bucket"]
    server = {
        "repo1-s3-endpoint": host,
        "repo1-storage-port": str(port),
        "repo1-s3-region": region,
        "repo1-s3-uri-style": "host" if is_bucket_in_host_name else "path",
    }
    return Access(server if "repo1-s3-key-type" in preset else server | _read_s3_key(sources))


def _read_s3_key(sources: CredentialSources) -> dict[str, str]:
    if sources.options.identity:
        return {"repo1-s3-key-type": _s3_identity_type(sources)}
    token = "" if sources.options.key_id else sources.first_variable("AWS_SESSION_TOKEN")
    if token and sources.needs_permanent_keys:
        raise UsageError(
            "AWS_SESSION_TOKEN is set, so the key is a temporary one",
            detail="when it expires no WAL is archived any more",
            hint="Name a permanent key with --key-id and --secret-file, or use the hosts' role: --identity.",
        )
    key = (
        sources.options.key_id or sources.first_variable("AWS_ACCESS_KEY_ID") or sources.ask("The S3 access key", "--key-id")
    )
    return {
        "repo1-s3-key": require_one_line(key, "the access key"),
        "repo1-s3-key-secret": sources.secret(
            "The secret of the access key", sources.first_variable("AWS_SECRET_ACCESS_KEY")
        ),
        **({"repo1-s3-token": require_one_line(token, "AWS_SESSION_TOKEN", _LONGEST_TOKEN)} if token else {}),
    }


def _s3_identity_type(sources: CredentialSources) -> str:
    """Returns pgBackRest's key type for the host's identity. EKS tells a Pod by these variables which identity it has."""
    if sources.first_variable("AWS_WEB_IDENTITY_TOKEN_FILE"):
        return "web-id"
    return "pod-id" if sources.first_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI") else "auto"


def _read_azure_access(sources: CredentialSources, preset: Mapping[str, str]) -> Access:
    """Takes the account and the server from the options, or else from the secret, or else from the environment."""
    account = sources.options.account or sources.first_variable("AZURE_STORAGE_ACCOUNT")
    connection = azure.parse_credentials(sources.first_variable("AZURE_STORAGE_CONNECTION_STRING"))
    if account and connection.account not in ("", account):
        connection = azure.Credentials()  # the connection string is for another account
    secret = azure.Credentials()
    if not sources.options.identity:
        from_environment = sources.first_variable("AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN") or connection.key
        secret = azure.parse_credentials(sources.secret("The account's key, or a shared access signature", from_environment))
    account = sources.options.account or secret.account or account or connection.account
    account = require_one_line(account or sources.ask("The storage account", "--account"), "the storage account")
    endpoint = secret.endpoint
    if not endpoint and not secret.account:  # a secret that names its account does not go with the connection string
        endpoint = connection.endpoint
    server = _azure_server(sources.options.endpoint or endpoint or "blob.core.windows.net", account)
    if sources.options.identity:
        return Access(server | {"repo1-azure-key-type": "auto"})
    secret.require_for(account, preset["repo1-azure-container"])
    key_type = {"repo1-azure-key-type": "sas"} if secret.is_signature else {}
    return Access(server | key_type | {"repo1-azure-key": secret.key})


def _azure_server(endpoint: str, account: str) -> dict[str, str]:
    host, port = _host_and_port(endpoint.rstrip("/").removesuffix(f"/{account}"), "a server of Azure Blob Storage")
    options = {"repo1-azure-account": account, "repo1-storage-port": str(port)}
    domain = host.removeprefix(f"{account}.")
    if re.fullmatch(azure.DOMAIN, domain):
        return options | {"repo1-azure-endpoint": domain}
    return options | {"repo1-storage-host": host, "repo1-azure-uri-style": "path"}


def _read_gcs_access(sources: CredentialSources, _preset: Mapping[str, str]) -> Access:
    options = {}
    if sources.options.endpoint:
        options["repo1-gcs-endpoint"] = addresses.join(
            *_host_and_port(sources.options.endpoint, "a server of Cloud Storage")
        )
    if sources.options.identity:
        return Access(options | {"repo1-gcs-key-type": "auto"})
    path = sources.options.secret_file or sources.first_variable("GOOGLE_APPLICATION_CREDENTIALS")
    path = path or sources.ask("The file with the key of a service account", "--secret-file")
    key = json_values.fields(json_values.load(sources.read_file(path)))
    if key.get("type") == "external_account":
        options["repo1-gcs-key-type"] = "web-id"
    elif not all(key.get(name) for name in ("client_email", "private_key", "token_uri")):
        hint = "Create one in JSON with `gcloud iam service-accounts keys create`, or use the hosts' account: --identity."
        raise UsageError(f"{path} is not the key of a service account", hint=hint)
    return Access(options, {"gcs-key.json": json_values.dump(key)})


def _read_sftp_access(sources: CredentialSources, preset: Mapping[str, str]) -> Access:
    host = preset["repo1-sftp-host"]
    port = preset.get("repo1-sftp-host-port", "22")
    path = sources.options.secret_file or sources.ask("The file with the private key", "--secret-file")
    key = "".join(f"{line.strip()}\n" for line in sources.read_file(path).strip().splitlines())
    if not _is_plain_private_key(key):
        hint = "Make one for the backups alone: ssh-keygen -t ed25519 -N '' -f FILE."
        raise UsageError(f"{path} is not a private key without a passphrase", hint=hint)
    path = sources.options.known_hosts or sources.ask("The file with the server's host keys", "--known-hosts")
    host_entry = host if port == "22" else f"[{host}]:{port}"
    host_keys = _host_keys(sources.read_file(path), host_entry)
    if not host_keys:
        hint = f"`ssh-keyscan -p {port} {host}` prints them. Compare them with those on the server before you trust them."
        raise UsageError(f"{path} has no host key of {host_entry}", hint=hint)
    options = {"repo1-sftp-host-key-check-type": "strict", "repo1-sftp-host-key-hash-type": "sha256"}
    return Access(options, {"sftp-key": key, "known_hosts": "".join(f"{host_entry} {host_key}\n" for host_key in host_keys)})


def _is_plain_private_key(text: str) -> bool:
    """Returns whether the text is a private key without a passphrase.

    OpenSSH's own format names the cipher at its beginning, so with the cipher `none` that part of the base64 is constant.
    """
    if text.startswith("-----BEGIN OPENSSH PRIVATE KEY-----"):
        return base64.b64encode(b"openssh-key-v1\0\0\0\0\4none\0").decode() in text
    return re.match("-----BEGIN [A-Z ]*PRIVATE KEY-----", text) is not None and "ENCRYPTED" not in text


def _host_keys(known_hosts: str, name: str) -> list[str]:
    """Returns `TYPE KEY` for each key that a known_hosts file has for this host, and has not revoked. Source: sshd(8)."""

    def names_host(host_field: str) -> bool:
        if hashed := re.fullmatch(r"\|1\|([A-Za-z0-9+/]{27}=)\|(.+)", host_field):  # |1|SALT|HASH
            salt, host_hash = hashed.groups()
            digest = hmac.digest(base64.b64decode(salt), name.encode(), "sha1")
            return base64.b64encode(digest).decode() == host_hash
        return host_field.lower() == name

    # A line is `HOST[,HOST...] TYPE KEY`, and a revoked key has `@revoked` before that.
    lines = [words for line in known_hosts.splitlines() if len(words := line.split()) >= 3]
    revoked = {" ".join(words[2:4]) for words in lines if words[0] == "@revoked"}
    keys = (" ".join(words[1:3]) for words in lines if any(map(names_host, words[0].split(","))))
    return [key for key in dict.fromkeys(keys) if key not in revoked]


_BUCKET = "[A-Za-z0-9][A-Za-z0-9._-]*"
_CLOUD_OPTIONS = ("endpoint", "secret_file", "ca_file", "identity")

DIRECTORY = Kind(
    scheme="",
    type="posix",
    title="a directory",
    url_form="/DIRECTORY",
    authority="",
    applicable_options=(),
    read_access=lambda sources, preset: Access({}),
)
KINDS = (
    Kind(
        scheme="s3",
        type="s3",
        title="a bucket of S3",
        url_form="s3://BUCKET/PATH",
        authority=f"(?P<bucket>{_BUCKET})",
        applicable_options=(*_CLOUD_OPTIONS, "region", "key_id"),
        read_access=_read_s3_access,
        keeps_versions=True,
    ),
    Kind(
        scheme="azure",
        type="azure",
        title="a container of Azure",
        url_form="azure://CONTAINER/PATH",
        authority=f"(?P<container>{_BUCKET})",
        applicable_options=(*_CLOUD_OPTIONS, "account"),
        read_access=_read_azure_access,
        keeps_versions=True,
    ),
    Kind(
        scheme="gs",
        type="gcs",
        title="a bucket of Google Cloud Storage",
        url_form="gs://BUCKET/PATH",
        authority=f"(?P<bucket>{_BUCKET})",
        applicable_options=_CLOUD_OPTIONS,
        read_access=_read_gcs_access,
        keeps_versions=True,
    ),
    Kind(
        scheme="sftp",
        type="sftp",
        title="an SFTP server",
        url_form="sftp://USER@HOST[:PORT]/PATH",
        authority=r"(?P<host_user>\w[\w.@-]*)@(?P<host>[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::(?P<host_port>[1-9]\d{0,4}))?",
        applicable_options=("secret_file", "known_hosts"),
        read_access=_read_sftp_access,
    ),
    DIRECTORY,
)


class Location(NamedTuple):
    """This is a parsed URL of a repository. `options` are the options of pgBackRest that its `authority` stands for."""

    kind: Kind
    authority: str
    path: str
    options: Mapping[str, str]


def parse_location(text: str) -> Location | None:
    """Parses the URL or the directory of a repository. Returns None unless it has the form of one of the kinds."""
    for kind in KINDS:
        if kind.scheme:
            prefix = f"(?i:{kind.scheme})://(?P<authority>{kind.authority})"
        else:  # a directory has an empty authority, and its path must be absolute
            prefix = "(?P<authority>)(?=/)"
        if match := re.fullmatch(f"{prefix}(?P<path>/.*)?", text, re.DOTALL):
            return Location(kind, match["authority"], match["path"] or "/", _authority_options(kind, match))
    return None


def _authority_options(kind: Kind, match: re.Match[str]) -> dict[str, str]:
    """Returns an option of pgBackRest for each group of `kind.authority` that has matched."""
    options = {}
    for group, value in match.groupdict().items():
        if value and group not in ("authority", "path"):
            options[f"repo1-{kind.type}-{group.replace('_', '-')}"] = value.strip("[]")
    if "repo1-sftp-host" in options:
        options["repo1-sftp-host"] = options["repo1-sftp-host"].lower()  # as ssh writes it into known_hosts
    return options


def requirements(options: Mapping[str, str]) -> list[tuple[str, str]]:
    """Returns the version of pgBackRest and the name of each feature that these options need, and that 2.45 lacks."""
    needed = [feature for (name, value), feature in _NEWER_OPTIONS.items() if options.get(name) == value]
    return [*needed, ("2.54", "--as-of")] if AS_OF_OPTION in options else needed


def expiry(options: Mapping[str, str]) -> datetime | None:
    """Returns when the credentials expire, if they say so, as a shared access signature of Azure does."""
    return azure.expiry(options["repo1-azure-key"]) if options.get("repo1-azure-key-type") == "sas" else None
