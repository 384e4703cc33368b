"""The command that this feature adds to `pgctl`. It imports nothing, because --help reads it."""

COMMANDS = {"unpair": ("pgctl.pair.cli.unpair:unpair", "Forget the other cluster of a pair.")}
