"""The settings of pgctl's own sessions in an upgrade. They override those of a database or role. Pure."""

_SETTINGS = {
    "statement_timeout": "0",
    "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "transaction_timeout": "0",
    "default_transaction_read_only": "off",
    "default_transaction_isolation": "read committed",
    "role": "none",
}
_SINCE = {"idle_session_timeout": 14, "transaction_timeout": 17}
"""Setting → the first major version that has it. An earlier one refuses a login that names it."""

_VALUES = ", ".join(f"('{name}', '{value}')" for name, value in _SETTINGS.items())
STATEMENT = f"""SELECT pg_catalog.set_config(name, value, false) FROM (VALUES {_VALUES}) v(name, value)
WHERE pg_catalog.current_setting(name, true) IS NOT NULL"""
"""Sets all that the server has."""


def options(major: int = 0) -> str:
    """The value of libpq's `options` for a server of this version or later."""
    known = {name: value.replace(" ", "\\ ") for name, value in _SETTINGS.items() if major >= _SINCE.get(name, 0)}
    return " ".join(f"-c {name}={value}" for name, value in known.items())
