"""The commands that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {
    "recover": ("pgctl.backup.cli.command:recover", "Take a cluster back to an earlier moment, or fetch rows from there."),
}
