"""The kinds of repository: how a URL names one, and which options of pgBackRest its credentials become.

A new kind is an entry in `KINDS`. This module does no I/O of its own: `CredentialSources` brings the answers and the files.
Source: pgBackRest's configuration reference and release notes, 2.45 to 2.60; the variables of each cloud's command line.
"""

import base64
import hmac
import re
from collections.abc import Callable, Mapping
from datetime import datetime
from types import MappingProxyType
from typing import NamedTuple

from pgctl.backup import azure
from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import UsageError

FILE_OPTIONS = {
    "gcs-key.json": "repo1-gcs-key",
    "sftp-key": "repo1-sftp-private-key-file",
    "known_hosts": "repo1-sftp-known-host",
}
"""The credentials that pgBackRest reads from files: the name of each on a member → the option with its path."""
_NEWER_OPTIONS = {
    ("repo1-azure-key-type", "auto"): ("2.58", "Azure's managed identities"),
    ("repo1-s3-key-type", "pod-id"): ("2.58", "EKS Pod Identity"),
    ("repo1-gcs-key-type", "web-id"): ("2.60", "Workload Identity Federation"),
    ("repo1-sftp-host-key-check-type", "strict"): ("2.48", "SFTP with a verified host key"),
}
AS_OF_OPTION = "repo-target-time"
_LONGEST_TOKEN = 16 * 1024


class RepositoryOptions(NamedTuple):
    """The values of the command's options that describe a repository."""

    endpoint: str | None = None
    region: str | None = None
    key_id: str | None = None
    secret_file: str | None = None
    ca_file: str | None = None
    passphrase_file: str | None = None
    extra: tuple[str, ...] = ()
    account: str | None = None
    known_hosts: str | None = None
    identity: bool = False


class CredentialSources(NamedTuple):
    """Where credentials come from. The functions raise PgctlError, and the second argument of each names an option."""

    given: RepositoryOptions
    variables: Mapping[str, str]
    needs_permanent_keys: bool
    """Whether the cluster keeps using the credentials."""
    interactive: bool
    ask: Callable[[str, str], str]
    ask_secret: Callable[[str, str], str]
    read_file: Callable[[str], str]

    def variable(self, *names: str) -> str:
        """The value of the first of these variables that is set."""
        return next((value for name in names if (value := self.variables.get(name, "").strip())), "")

    def secret(self, what: str, in_variable: str) -> str:
        """The secret in the file of --secret-file, or else that of a variable, or else the user's answer."""
        if self.given.secret_file:
            return require_one_line(self.read_file(self.given.secret_file), self.given.secret_file)
        return require_one_line(in_variable, what.lower()) if in_variable else self.ask_secret(what, "--secret-file")


class Access(NamedTuple):
    """How a member reaches a repository: options of pgBackRest, and the texts of the files in FILE_OPTIONS."""

    options: Mapping[str, str]
    files: Mapping[str, str] = MappingProxyType({})


class Kind(NamedTuple):
    scheme: str
    type: str
    """pgBackRest's name for it."""
    title: str
    form: str
    authority: str
    """The pattern of what stands between the scheme and the path. A group `a_b` becomes the option `repo1-TYPE-a-b`."""
    takes: tuple[str, ...]
    """The fields of `RepositoryOptions` that apply to it, besides the passphrase and the extra options."""
    read_access: Callable[[CredentialSources, Mapping[str, str]], Access]
    """Also gets the options that the URL and --option have set. Raises PgctlError."""
    keeps_versions: bool = False
    """Whether such a server can keep the former versions of its files."""


def require_one_line(text: str, what: str, longest: int = 1024) -> str:
    """Returns the text without surrounding blanks. Raises UsageError unless pgBackRest's file, without quotes, takes it."""
    if not text.strip() or not text.strip().isprintable() or len(text) > longest:
        raise UsageError(f"{what} must be one line of text")
    return text.strip()


def without_secrets(url: str) -> str:
    """Returns what an error may quote of a URL, which may have a password or a signature, or be a connection string."""
    return re.split("[?=]", re.sub("(?<=//)([^/@:]*):[^/]*@", r"\1:<redacted>@", url))[0]


def _host_and_port(endpoint: str, what: str) -> tuple[str, int]:
    name = endpoint.removeprefix("https://").rstrip("/")
    place = addresses.split(name, 443) if re.fullmatch(r"[\w.:\[\]-]+", name) else None
    if place is None:
        hint = "Write --endpoint HOST[:PORT]. The server must offer TLS."
        raise UsageError(f'"{without_secrets(name)}" is not {what}', hint=hint)
    return place


def _s3(inputs: CredentialSources, known: Mapping[str, str]) -> Access:
    endpoint = inputs.given.endpoint or inputs.variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")
    region = inputs.given.region or inputs.variable("AWS_REGION", "AWS_DEFAULT_REGION")
    if not endpoint and not region and inputs.interactive:
        endpoint = inputs.ask("The S3 server, as HOST[:PORT] [AWS]", "--endpoint")
        region = inputs.ask("The bucket's region [us-east-1]", "--region")
    region = require_one_line(region or "us-east-1", "--region")
    host, port = _host_and_port(endpoint or f"s3.{region}.amazonaws.com", "an S3 server")
    in_host_name = host.endswith(".amazonaws.com") and "." not in known["repo1-s3-bucket"]  # no certificate has such a name
    server = {
        "repo1-s3-endpoint": host,
        "repo1-storage-port": str(port),
        "repo1-s3-region": region,
        "repo1-s3-uri-style": "host" if in_host_name else "path",
    }
    return Access(server if "repo1-s3-key-type" in known else server | _s3_key(inputs))


def _s3_key(inputs: CredentialSources) -> dict[str, str]:
    if inputs.given.identity:  # EKS tells a Pod by these variables which identity it has
        in_pod = "pod-id" if inputs.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI") else "auto"
        return {"repo1-s3-key-type": "web-id" if inputs.variable("AWS_WEB_IDENTITY_TOKEN_FILE") else in_pod}
    token = "" if inputs.given.key_id else inputs.variable("AWS_SESSION_TOKEN")
    if token and inputs.needs_permanent_keys:
        raise UsageError(
            "AWS_SESSION_TOKEN is set, so the key is a temporary one",
            detail="when it expires no WAL is archived any more",
            hint="Name a permanent key with --key-id and --secret-file, or use the hosts' role: --identity.",
        )
    key = inputs.given.key_id or inputs.variable("AWS_ACCESS_KEY_ID") or inputs.ask("The S3 access key", "--key-id")
    return {
        "repo1-s3-key": require_one_line(key, "the access key"),
        "repo1-s3-key-secret": inputs.secret("The secret of the access key", inputs.variable("AWS_SECRET_ACCESS_KEY")),
        **({"repo1-s3-token": require_one_line(token, "AWS_SESSION_TOKEN", _LONGEST_TOKEN)} if token else {}),
    }


def _azure(inputs: CredentialSources, known: Mapping[str, str]) -> Access:
    """An option goes before what the secret says of its account and server, and that goes before the variables."""
    account = inputs.given.account or inputs.variable("AZURE_STORAGE_ACCOUNT")
    connection = azure.parse_credentials(inputs.variable("AZURE_STORAGE_CONNECTION_STRING"))
    if account and connection.account not in ("", account):
        connection = azure.Credentials()
    secret = azure.Credentials()
    if not inputs.given.identity:
        in_variable = inputs.variable("AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN") or connection.key
        secret = azure.parse_credentials(inputs.secret("The account's key, or a shared access signature", in_variable))
    account = inputs.given.account or secret.account or account or connection.account
    account = require_one_line(account or inputs.ask("The storage account", "--account"), "the storage account")
    endpoint = secret.endpoint if secret.account else secret.endpoint or connection.endpoint
    server = _azure_server(inputs.given.endpoint or endpoint or "blob.core.windows.net", account)
    if inputs.given.identity:
        return Access(server | {"repo1-azure-key-type": "auto"})
    secret.require_for(account, known["repo1-azure-container"])
    key_type = {"repo1-azure-key-type": "sas"} if secret.is_signature else {}
    return Access(server | key_type | {"repo1-azure-key": secret.key})


def _azure_server(endpoint: str, account: str) -> dict[str, str]:
    host, port = _host_and_port(endpoint.rstrip("/").removesuffix(f"/{account}"), "a server of Azure Blob Storage")
    options = {"repo1-azure-account": account, "repo1-storage-port": str(port)}
    domain = host.removeprefix(f"{account}.")
    if re.fullmatch(azure.DOMAIN, domain):
        return options | {"repo1-azure-endpoint": domain}
    return options | {"repo1-storage-host": host, "repo1-azure-uri-style": "path"}


def _gcs(inputs: CredentialSources, _known: Mapping[str, str]) -> Access:
    options = {}
    if inputs.given.endpoint:
        options["repo1-gcs-endpoint"] = addresses.join(*_host_and_port(inputs.given.endpoint, "a server of Cloud Storage"))
    if inputs.given.identity:
        return Access(options | {"repo1-gcs-key-type": "auto"})
    path = inputs.given.secret_file or inputs.variable("GOOGLE_APPLICATION_CREDENTIALS")
    path = path or inputs.ask("The file with the key of a service account", "--secret-file")
    key = json_values.fields(json_values.load(inputs.read_file(path)))
    if key.get("type") == "external_account":
        options["repo1-gcs-key-type"] = "web-id"
    elif not all(key.get(name) for name in ("client_email", "private_key", "token_uri")):
        hint = "Create one in JSON with `gcloud iam service-accounts keys create`, or use the hosts' account: --identity."
        raise UsageError(f"{path} is not the key of a service account", hint=hint)
    return Access(options, {"gcs-key.json": json_values.dump(key)})


def _sftp(inputs: CredentialSources, known: Mapping[str, str]) -> Access:
    host = known["repo1-sftp-host"]
    port = known.get("repo1-sftp-host-port", "22")
    path = inputs.given.secret_file or inputs.ask("The file with the private key", "--secret-file")
    key = "".join(f"{line.strip()}\n" for line in inputs.read_file(path).strip().splitlines())
    if not _is_plain_private_key(key):
        hint = "Make one for the backups alone: ssh-keygen -t ed25519 -N '' -f FILE."
        raise UsageError(f"{path} is not a private key without a passphrase", hint=hint)
    path = inputs.given.known_hosts or inputs.ask("The file with the server's host keys", "--known-hosts")
    name = host if port == "22" else f"[{host}]:{port}"
    host_keys = _host_keys(inputs.read_file(path), name)
    if not host_keys:
        hint = f"`ssh-keyscan -p {port} {host}` prints them. Compare them with those on the server before you trust them."
        raise UsageError(f"{path} has no host key of {name}", hint=hint)
    options = {"repo1-sftp-host-key-check-type": "strict", "repo1-sftp-host-key-hash-type": "sha256"}
    return Access(options, {"sftp-key": key, "known_hosts": "".join(f"{name} {each}\n" for each in host_keys)})


def _is_plain_private_key(text: str) -> bool:
    """In OpenSSH's own format the cipher is named at the beginning, which for `none` always reads the same."""
    if text.startswith("-----BEGIN OPENSSH PRIVATE KEY-----"):
        return base64.b64encode(b"openssh-key-v1\0\0\0\0\4none\0").decode() in text
    return re.match("-----BEGIN [A-Z ]*PRIVATE KEY-----", text) is not None and "ENCRYPTED" not in text


def _host_keys(known_hosts: str, name: str) -> list[str]:
    """Returns `TYPE KEY` for each key that a known_hosts file has for this host, and has not revoked. Source: sshd(8)."""

    def is_meant(written: str) -> bool:
        if hashed := re.fullmatch(r"\|1\|([A-Za-z0-9+/]{27}=)\|(.+)", written):
            return base64.b64encode(hmac.digest(base64.b64decode(hashed[1]), name.encode(), "sha1")).decode() == hashed[2]
        return written.lower() == name

    lines = [words for line in known_hosts.splitlines() if len(words := line.split()) >= 3]
    revoked = {" ".join(words[2:4]) for words in lines if words[0] == "@revoked"}
    keys = (" ".join(words[1:3]) for words in lines if any(map(is_meant, words[0].split(","))))
    return [key for key in dict.fromkeys(keys) if key not in revoked]


_BUCKET = "[A-Za-z0-9][A-Za-z0-9._-]*"
_OF_A_CLOUD = ("endpoint", "secret_file", "ca_file", "identity")

DIRECTORY = Kind("", "posix", "a directory", "/DIRECTORY", "", (), lambda inputs, known: Access({}))
KINDS = (
    Kind("s3", "s3", "a bucket of S3", "s3://BUCKET/PATH", f"(?P<bucket>{_BUCKET})",
         (*_OF_A_CLOUD, "region", "key_id"), _s3, keeps_versions=True),
    Kind("azure", "azure", "a container of Azure", "azure://CONTAINER/PATH", f"(?P<container>{_BUCKET})",
         (*_OF_A_CLOUD, "account"), _azure, keeps_versions=True),
    Kind("gs", "gcs", "a bucket of Google Cloud Storage", "gs://BUCKET/PATH", f"(?P<bucket>{_BUCKET})",
         _OF_A_CLOUD, _gcs, keeps_versions=True),
    Kind("sftp", "sftp", "an SFTP server", "sftp://USER@HOST[:PORT]/PATH",
         r"(?P<host_user>\w[\w.@-]*)@(?P<host>[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::(?P<host_port>[1-9]\d{0,4}))?",
         ("secret_file", "known_hosts"), _sftp),
    DIRECTORY,
)  # fmt: skip


class Location(NamedTuple):
    """A repository's URL in its parts. `options` are those that the part before the path stands for."""

    kind: Kind
    authority: str
    path: str
    options: Mapping[str, str]


def parse_location(text: str) -> Location | None:
    """Returns None unless the text has the form of one of the kinds."""
    for kind in KINDS:
        prefix = f"(?i:{kind.scheme})://(?P<authority>{kind.authority})" if kind.scheme else "(?P<authority>)(?=/)"
        if match := re.fullmatch(f"{prefix}(?P<path>/.*)?", text, re.DOTALL):
            parts = {name: value.strip("[]") for name, value in match.groupdict().items() if value}
            options = {f"repo1-{kind.type}-{name.replace('_', '-')}": value for name, value in parts.items()
                       if name not in ("authority", "path")}  # fmt: skip
            if "repo1-sftp-host" in options:
                options["repo1-sftp-host"] = options["repo1-sftp-host"].lower()  # as ssh writes it into known_hosts
            return Location(kind, match["authority"], match["path"] or "/", options)
    return None


def requirements(options: Mapping[str, str]) -> list[tuple[str, str]]:
    """Returns the version of pgBackRest and the name of each feature that these options need, and that 2.45 lacks."""
    needed = [feature for (name, value), feature in _NEWER_OPTIONS.items() if options.get(name) == value]
    return [*needed, ("2.54", "--as-of")] if AS_OF_OPTION in options else needed


def expiry(options: Mapping[str, str]) -> datetime | None:
    """Returns when the credentials expire, if they say so, as a shared access signature of Azure does."""
    return azure.expiry(options["repo1-azure-key"]) if options.get("repo1-azure-key-type") == "sas" else None
