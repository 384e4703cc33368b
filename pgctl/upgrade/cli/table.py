"""The commands that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {
    "upgrade": (
        "pgctl.upgrade.cli.command:upgrade",
        "Upgrade PostgreSQL to the installed minor version, or to a major one.",
    ),
}
