"""Tells `pgctl doctor` which commands are unfinished on this host, whose agent may not be there to report them."""

import os

from pgctl.cli.context import CommandContext
from pgctl.config import privileges
from pgctl.config.layout import Layout
from pgctl.primitives.errors import PgctlError
from pgctl.setup import unfinished, verdict

LAYOUT = Layout()


def read(context: CommandContext) -> tuple[str, ...]:
    """Returns the names of those commands. There are none if the options name another configuration than this host's."""
    is_for_this_host = context.options.config_file in (None, LAYOUT.configuration) and not context.options.dcs_url
    # A configuration that was written by hand may have the same paths, but it comes without a certificate request.
    if not is_for_this_host or not os.path.exists(LAYOUT.request):
        return ()
    try:
        with privileges.acting_for(LAYOUT.request):
            if unfinished.is_half_joined(LAYOUT):
                return (verdict.JOIN,)
            return tuple(unfinished.read_commands(LAYOUT, has_data=False))
    except PgctlError as error:
        context.warn(f"the check unfinished was skipped on this host: {error}")
        return ()


def describe(command: str) -> str:
    finding = verdict.describe(command)
    return f"{finding.problem}: {finding.remedy}"
