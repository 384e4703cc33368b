"""Reads a secret of Azure Blob Storage, in each of the forms that Azure's portal offers. Pure."""

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple
from urllib.parse import parse_qs

from pgctl.primitives.errors import UsageError

DOMAIN = r"(z\d+\.)?blob\..+"
"""What follows the account in Azure's host names, with or without a DNS zone. Emulators have the account in the path."""
_SIGNATURE = r"[a-z]+=[^\s&;?\"']*(&\w+=[^\s&;?\"']*)*"
_ACCOUNT_KEY = "([A-Za-z0-9+/]{4})*[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]{2}"


class Credentials(NamedTuple):
    """An account's key or a shared access signature, and what was written around it. What was not written is empty."""

    key: str = ""
    account: str = ""
    endpoint: str = ""
    container: str = ""

    @property
    def is_signature(self) -> bool:
        return re.fullmatch(_SIGNATURE, self.key) is not None and "sig" in parse_qs(self.key)

    def require_for(self, account: str, container: str) -> None:
        """Raises UsageError unless there is a key or a signature, and nothing says that it is for another place."""
        if not self.is_signature and not re.fullmatch(_ACCOUNT_KEY, self.key):
            hint = "Give the key, the SAS token, the SAS URL or the connection string, as Azure's portal shows it."
            raise UsageError("the secret is neither an account's key nor a shared access signature", hint=hint)
        for what, named, wanted in (("account", self.account, account), ("container", self.container, container)):
            if named not in ("", wanted):
                hint = f"Correct the {what}, or give a secret for it."
                raise UsageError(f'the secret is for the {what} "{named}", not for "{wanted}"', hint=hint)


def parse_credentials(text: str) -> Credentials:
    """Takes a key, a SAS token, a SAS URL or a connection string apart. It may have the quotes that `az` prints."""
    text = text.strip('"')
    if url := re.fullmatch(r"(https?://[^/?]+)([^?]*)\?(.*)", text):
        endpoint, path, signature = url.groups()
        account = _account_in(endpoint)
        return Credentials(signature, account, endpoint, path.strip("/").partition("/")[0] if account else "")
    parts = (part.partition("=") for part in text.split(";"))
    fields = {name.strip().lower(): value.strip() for name, _, value in parts}
    suffix = fields.get("endpointsuffix")
    endpoint = fields.get("blobendpoint") or (f"blob.{suffix}" if suffix else "")
    key = fields.get("accountkey") or fields.get("sharedaccesssignature") or text
    return Credentials(key.removeprefix("?"), fields.get("accountname") or _account_in(endpoint), endpoint)


def expiry(signature: str) -> datetime | None:
    """Returns the end of a signature, or of the delegation key that made it. None if only a stored access policy has it."""
    fields = parse_qs(signature)
    ends = []
    for text in (*fields.get("se", ()), *fields.get("ske", ())):
        with suppress(ValueError, OverflowError):  # the server refuses such a signature
            end = datetime.fromisoformat(text)
            ends.append(end.replace(tzinfo=end.tzinfo or UTC).astimezone(UTC))
    return min(ends, default=None)


def _account_in(endpoint: str) -> str:
    match = re.fullmatch(rf"https://(\w+)\.{DOMAIN}", endpoint)
    return match[1] if match else ""
