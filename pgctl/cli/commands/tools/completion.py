"""`pgctl completion`: print a shell's completion script.

The script for bash is our own: click's inserts a name unquoted, so a `$(...)` in it would run with the command. The scripts
for zsh and fish are click's, except that zsh adds no blank after `name=`.
"""

import re
from pathlib import Path

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext

_FILES = {"bash": "pgctl.bash", "zsh": "_pgctl", "fish": "pgctl.fish"}


@options.command("completion", formatted=False)
@click.argument("shell", type=click.Choice(list(_FILES)))
def completion(context: CommandContext, shell: str) -> None:
    """Print the completion script of a shell.

    For this session: `source <(pgctl completion bash)`. For all, write it where the shell looks for such scripts.
    """
    script = (Path(__file__).with_name("shells") / _FILES[shell]).read_text(encoding="utf-8")
    program = click.get_current_context().find_root().info_name or "pgctl"
    # The program may be installed under another name, which the script's functions and variables must then have too.
    identifier = re.sub(r"[-.]", "_", program)
    replacements = {"pgctl": program, "_pgctl_": f"_{identifier}_", "_PGCTL_": f"_{identifier.upper()}_"}
    context.print_text(re.sub("_pgctl_|_PGCTL_|pgctl", lambda match: replacements[match[0]], script))
