"""The commands that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {
    "upgrade": (
        "pgctl.upgrade.cli.command:upgrade",
        "Restart onto installed updates, or upgrade PostgreSQL to a major version.",
    ),
}
