"""The settings of pgctl's own sessions and its programs'. They override those of a database or role. Pure."""

_SETTINGS = {
    "statement_timeout": "0",
    "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "transaction_timeout": "0",
    "default_transaction_read_only": "off",
    "default_transaction_isolation": "read committed",
    "standard_conforming_strings": "on",
    "role": "none",
}
_SINCE = {"idle_session_timeout": 14, "transaction_timeout": 17}
"""Setting → the first major version that has it. An earlier one refuses a login that names it."""


def rest(major: int) -> str:
    """The statements for a session that began with `options()`, on a server that has turned out to be of this version."""
    return "; ".join(f"SET {name} = {_SETTINGS[name]}" for name, since in _SINCE.items() if major >= since)


def options(major: int = 0) -> str:
    """The value of libpq's `options` for a server of this version or later."""
    known = {name: value.replace(" ", "\\ ") for name, value in _SETTINGS.items() if major >= _SINCE.get(name, 0)}
    return " ".join(f"-c {name}={value}" for name, value in known.items())
