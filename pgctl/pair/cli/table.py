"""The command that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {"unpair": ("pgctl.pair.cli.unpair:unpair", "Forget the cluster at the other site.")}
