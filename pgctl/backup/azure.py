"""Parses the secret of an Azure Blob Storage repository, in each of the forms that Azure's portal offers. Pure.

A secret is an account key or a shared access signature (SAS). It may stand alone, or within a URL or a connection string.
"""

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple
from urllib.parse import parse_qs

from pgctl.primitives.errors import UsageError

DOMAIN = r"(z\d+\.)?blob\..+"
"""Matches what follows the account in a host name, such as `blob.core.windows.net` or `z12.blob.storage.azure.net`.

Emulators have the account in the path instead.
"""
_SIGNATURE = r"[a-z]+=[^\s&;?\"']*(&\w+=[^\s&;?\"']*)*"
"""Matches a query string, such as `sv=2024-11-04&se=2027-01-01&sig=...`."""
_ACCOUNT_KEY = "([A-Za-z0-9+/]{4})*[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]{2}"
"""Matches base64."""


_SAS_URL = r"(https?://[^/?]+)([^?]*)\?(.*)"
"""Matches `https://HOST/CONTAINER?SIGNATURE`. The groups are the endpoint, the path and the signature."""


class Credentials(NamedTuple):
    """`key` is an account key or a SAS. The other fields are empty unless a URL or a connection string gave them."""

    key: str = ""
    account: str = ""
    endpoint: str = ""
    container: str = ""

    @property
    def is_signature(self) -> bool:
        return re.fullmatch(_SIGNATURE, self.key) is not None and "sig" in parse_qs(self.key)

    def require_for(self, account: str, container: str) -> None:
        """Raises UsageError if the secret is malformed, or names another account or container than these."""
        if not self.is_signature and not re.fullmatch(_ACCOUNT_KEY, self.key):
            hint = "Give the key, the SAS token, the SAS URL or the connection string, as Azure's portal shows it."
            raise UsageError("the secret is neither an account's key nor a shared access signature", hint=hint)
        for field, in_secret, expected in (("account", self.account, account), ("container", self.container, container)):
            if in_secret not in ("", expected):
                hint = f"Correct the {field}, or give a secret for it."
                raise UsageError(f'the secret is for the {field} "{in_secret}", not for "{expected}"', hint=hint)


def parse_credentials(text: str) -> Credentials:
    """Parses a key, a SAS token, a SAS URL or a connection string. It may have the quotes that `az` prints."""
    text = text.strip('"')
    if url := re.fullmatch(_SAS_URL, text):
        endpoint, path, signature = url.groups()
        account = _account_in(endpoint)
        container = path.strip("/").partition("/")[0] if account else ""
        return Credentials(key=signature, account=account, endpoint=endpoint, container=container)
    parts = (part.partition("=") for part in text.split(";"))
    fields = {name.strip().lower(): value.strip() for name, _, value in parts}
    suffix = fields.get("endpointsuffix")
    endpoint = fields.get("blobendpoint") or (f"blob.{suffix}" if suffix else "")
    key = fields.get("accountkey") or fields.get("sharedaccesssignature") or text
    account = fields.get("accountname") or _account_in(endpoint)
    return Credentials(key=key.removeprefix("?"), account=account, endpoint=endpoint)


def expiry(signature: str) -> datetime | None:
    """Returns when a SAS (`se`) or the delegation key that signed it (`ske`) expires, whichever is earlier.

    Returns None if the signature does not say, because the expiry is in a stored access policy on the server.
    """
    fields = parse_qs(signature)
    expiry_times = []
    for text in (*fields.get("se", ()), *fields.get("ske", ())):
        with suppress(ValueError, OverflowError):  # the server refuses such a signature
            expires_at = datetime.fromisoformat(text)
            expiry_times.append(expires_at.replace(tzinfo=expires_at.tzinfo or UTC).astimezone(UTC))
    return min(expiry_times, default=None)


def _account_in(endpoint: str) -> str:
    match = re.fullmatch(rf"https://(\w+)\.{DOMAIN}", endpoint)
    return match[1] if match else ""
