"""The commands that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {
    "recover": ("pgctl.backup.cli.command:recover", "Point-in-time recovery of the cluster, or of one standby."),
}
