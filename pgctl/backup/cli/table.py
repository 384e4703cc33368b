"""Lists the commands that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {
    "backup": ("pgctl.backup.cli.backup:backup", "Take backups, list them, and test a restore."),
    "recover": ("pgctl.backup.cli.command:recover", "Point-in-time recovery of the cluster, or of one standby."),
}
