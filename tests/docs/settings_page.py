"""The page of settings, from their table."""

from pgctl.model.settings import managed_parameters, settings_table
from pgctl.model.settings.setting_types import MAXIMUM, show_value
from tests.docs.rule_pages import GENERATED

HEAD = """# Cluster-wide settings

These settings are stored in the DCS, and apply to every member at once. `pgctl show-config` prints them, and
`pgctl edit-config -s ttl=20` changes one. You may give sizes and durations with a unit, such as `10MB` or `30m`.
Each member also has [a file of its own](configuration.md).

## Defaults

The column *default* has the value that applies if the DCS has none, as in a cluster that comes from Patroni. The column
*new cluster* has the value that pgctl stores when it creates a cluster: with `pgctl setup`, or from a file
without `bootstrap.dcs`. An upgrade of pgctl does not change stored values.

| setting | value | default | new cluster | meaning |
|---|---|---|---|---|"""
PARAMETERS = """
## Parameters of PostgreSQL

The agent sets these parameters to the defaults below, unless `postgresql.parameters` has other values. It passes all except
the last three on the server's command line, so that `ALTER SYSTEM` cannot change them on a single member. `pgctl setup`
[sets further parameters](setup.md#defaults-of-a-new-cluster).

| parameter | default | accepted |
|---|---|---|"""
_NOTES = {
    "primary_start_timeout": "it also limits a crash recovery that is preferred to a failover which would lose a slot",
    "member_slots_ttl": "with 0 a standby also keeps no extra WAL for a rewind of the primary",
    "pooler_reset": "with `off` one client can get another's settings and rows; `pending` acts as `off`",
    "pooler_refusal": "with `off` or `pending` clients wait for a primary",
    "read_port_lag_check": "with `off` or `pending` these get clients too",
    "read_port_affinity": "with `off` or `pending` they are spread, and a cancel request may miss its query",
}
OTHERS = """\
| `wal_retrieve_retry_interval` | 1s | any. With Patroni's 5s, a reconnecting standby delays synchronous commits |
| `lc_messages` | C, unless you give `initdb` a locale | any. With Patroni the default is the host's locale |
"""


def page() -> str:
    """The tables for the reference, in Markdown."""
    lines = [GENERATED, "", HEAD]
    for row in settings_table.TABLE:
        older = f" (older name: {', '.join(f'`{name}`' for name in row.older)})" if row.older else ""
        new = f"**{show_value(settings_table.NEW_CLUSTER[row.name])}**" if row.name in settings_table.NEW_CLUSTER else ""
        if row.name in settings_table.NEW_WITH_SITES:
            new = f"**{show_value(settings_table.NEW_WITH_SITES[row.name])}**, if its first member has a site"
        values = f"{show_value(row.default)} | {new}"
        lines.append(f"| `{row.name}` | {row.kind}{_range(row)} | {values} | {_meaning(row)}{older} |")
    lines.append(PARAMETERS)
    for each in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE):
        newer = f"; {each.newer[1]} from PostgreSQL {each.newer[0]} on" if each.newer else ""
        lines.append(f"| `{each.name}` | {each.default}{newer} | {each.accepts} |")
    return "\n".join([*lines, OTHERS])


def _meaning(row: settings_table.Setting) -> str:
    return "; ".join(filter(None, (row.meaning, _NOTES.get(row.name))))


def _range(row: settings_table.Setting) -> str:
    """Returns the bounds, unless they only keep a number from being negative or from overflowing."""
    if row.minimum is None or row.minimum <= 0:
        return ""
    most = MAXIMUM[row.kind]
    return f", {row.minimum} to {most}" if most < 2**31 - 1 else f", at least {row.minimum}"
