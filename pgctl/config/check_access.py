"""Checks passwords and the API's access control. Pure."""

from collections.abc import Iterator

from pgctl.config import table
from pgctl.config.reader import Fault
from pgctl.config.sections import Configuration, Credentials

PLACEHOLDER = "FIXME"
_IN_CONNINFO = (
    "is readable in primary_conninfo, for members of pg_monitor and in the server's log: use a key without a password"
)
"""PostgreSQL logs a setting that a reload changes, and a standby cannot read this password from a file."""


def faults(configuration: Configuration, *, works: bool = False) -> Iterator[Fault]:
    """Yields faults of passwords and warnings about access control. A bad password is an error unless the member `works`."""
    rest, ctl, postgres = configuration.rest, configuration.ctl, configuration.postgres
    passwords = dict(configuration.secrets)
    for name in table.ROLES:
        role: Credentials = getattr(postgres, name)
        place = f"postgresql.authentication.{name}"
        passwords |= {f"{place}.password": role.password, f"{place}.previous_password": role.previous_password}
        passwords[f"{place}.sslpassword"] = role.options.get("sslpassword", "")
    for place, password in passwords.items():
        if why := password_fault(password):
            yield Fault(place, why, error=not works)
    if postgres.replication.options.get("sslpassword"):
        yield Fault("postgresql.authentication.replication.sslpassword", _IN_CONNINFO, error=False)
    if rest.certfile and not ctl.members_verify:
        yield Fault("ctl.cacert", "is missing: members do not verify each other's certificates", error=False)
    if rest.warning:
        yield Fault("restapi.authentication", f"is missing: {rest.warning}", error=False)


def password_fault(password: str) -> str:
    """Describes what is wrong with a password, without showing it; empty if nothing is."""
    if password == PLACEHOLDER:
        return f"is still {PLACEHOLDER}: choose a password"
    if password != password.rstrip("\r\n"):
        return "ends in a newline, so every login fails: a Secret made with `echo` has one, with `printf` it has none"
    return "" if password.isprintable() else "has a character that cannot be printed"
