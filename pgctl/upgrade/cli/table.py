"""The commands that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {
    "upgrade": (
        "pgctl.upgrade.cli.command:upgrade",
        "Have all servers run the minor version that is installed on their hosts.",
    ),
}
