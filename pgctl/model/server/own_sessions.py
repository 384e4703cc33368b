"""The parameters for the sessions that pgctl opens, or that a program opens for it. Pure.

They override the values of a database or role, such as a statement_timeout that is meant for an application.
"""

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
    "post_auth_delay": "0",
}
_SUPERUSER_SETTINGS = {"event_triggers": "off", "pg_stat_statements.track": "none"}
"""A login trigger must not fire: it may write, or fail on a standby. A SET after the login would come too late for that.

Every statement that pg_stat_statements tracks waits while the extension rewrites its file of query texts. That can take
seconds.
"""
_FIRST_VERSION = {"idle_session_timeout": 14, "transaction_timeout": 17, "event_triggers": 17}
"""Setting → the first major version that has it. An earlier one refuses a login that names it."""
UNLOGGED = (
    "-c log_statement=none -c log_min_duration_statement=-1 -c log_duration=off "
    "-c log_disconnections=off -c pgaudit.log=none"
)
"""Further options for a superuser's session that only polls. The server still logs its errors and its login."""


def statements_after_login(major: int) -> str:
    """Returns the SET statements for the parameters that `options` leaves out while the server's version is unknown."""
    names = (name for name in _SETTINGS if name in _FIRST_VERSION and major >= _FIRST_VERSION[name])
    return "; ".join(f"SET {name} = {_SETTINGS[name]}" for name in names)


def options(major: int = 0, *, superuser: bool = False) -> str:
    """Returns the value of libpq's `options` for a server of this major version or later. 0 means that it is unknown."""
    settings = _SETTINGS | _SUPERUSER_SETTINGS if superuser else _SETTINGS
    supported = {name: value.replace(" ", "\\ ") for name, value in settings.items() if major >= _FIRST_VERSION.get(name, 0)}
    return " ".join(f"-c {name}={value}" for name, value in supported.items())
