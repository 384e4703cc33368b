"""Finds obvious faults in a line of pg_hba.conf. Pure. The server reports the rest when it reads the file.

Source: PostgreSQL 18, 20.1 The pg_hba.conf File.
"""

import re

_TYPES = ("local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc")
_INCLUDES = ("include", "include_if_exists", "include_dir")
_ADDRESS = r"(?a:[\d.]+|[\da-fA-F.]*:[\da-fA-F:.]*)\Z"
"""An address without a prefix length. Its mask follows in the next field."""
_METHODS = frozenset({
    "trust", "reject", "scram-sha-256", "md5", "password", "gss", "sspi", "ident", "peer", "ldap", "radius", "cert", "pam",
    "bsd", "oauth",
})  # fmt: skip


def fault(line: str) -> str:
    """The line's fault; empty if it has none, or is too complex to judge."""
    words = line.partition("#")[0].split()
    if not words or words[0] in _INCLUDES or '"' in line or any(word.endswith(",") for word in words):
        return ""
    if words[0] not in _TYPES:
        return f'"{words[0]}" is not a connection type: use one of {", ".join(_TYPES)}'
    method = 3 if words[0] == "local" else 5 if len(words) > 3 and re.match(_ADDRESS, words[3]) else 4
    if len(words) <= method:
        return "has too few fields"
    return "" if words[method] in _METHODS else f'"{words[method]}" is no authentication method'
