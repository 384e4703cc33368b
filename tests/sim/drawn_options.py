"""Draws the options of a command line from click's own table, so a new option is typed without being named here.

An option that takes a free value needs a row in `VALUES`. What the operator never types needs a row with the reason.
`test_drawn_options` fails for a command or an option that has neither.
"""

import random
from collections.abc import Iterator, Sequence
from functools import cache

import click

from pgctl.cli import command_table, program

GLOBAL = "pgctl"
TYPED = (
    "restart", "switchover", "failover", "reinit", "drain", "undrain", "stop", "start", "upgrade",
    "pause", "resume", "flush", "recover", "promote-cluster", "demote-cluster",
)  # fmt: skip
READ_ONLY = (*(command_table.INSPECT.keys() - {"query", "psql"}), "haproxy", "completion", "backup list")
NOT_TYPED = {
    **dict.fromkeys(("query", "psql"), "sessions are not simulated"),
    **dict.fromkeys(("reload", "notify"), "an agent's file and its alerts are not simulated"),
    "edit-config": "it is typed only as advice, because the checks must know each change of the settings",
    **dict.fromkeys(("forget", "remove"), "every history ends with all of its members in one cluster"),
    "unpair": "the commands cannot reach the two DCSs of a pair",
    **dict.fromkeys(
        ("backup enable", "backup now", "backup verify", "backup disable", "backup bootstrap"), "pgBackRest is not simulated"
    ),
    **dict.fromkeys(
        ("setup", "join", "leave", "token", "access", "rotate", "reset-votes", "proxy", "demo"),
        "it works on files, programs and certificates of a host",
    ),
}
"""The commands that change something and that the operator does not type, each with the reason."""

VALUES = {
    "--scheduled": ("+4s", "+15s"),
    "--candidate": ("MEMBER",),
    "--leader": ("LEADER",),
    "--site": ("SITE",),
    "--match": ("sim*", "sim"),
    "--exclude": ("sim2",),
    "restart --pg-version": ("15.99", "14.1"),
    "restart --timeout": ("5", "60"),
    "drain --host": ("HOST",),
    "undrain --host": ("HOST",),
    "drain --for": ("10min",),
    "drain --grace": ("0", "5s"),
    "recover --to": ("TARGET",),
    "recover --member": ("MEMBER",),
    "demote-cluster --host": ("remote",),
    "demote-cluster --port": ("5432",),
    "demote-cluster --primary-slot-name": ("standby_cluster",),
    "demote-cluster --restore-command": ("false",),
}
"""By option, or by command and option. The operator replaces the words in capitals when the time has come."""
_MAJOR_UPGRADE = ("--to", "--in-place", "--way-back", "--back", "--cancel", "--sql", "--finish", "--username", "--password")
NOT_DRAWN = {
    "--dry-run": "it is typed before every run",
    "upgrade --check": "it changes nothing",
    "pgctl --debug": "every run has it",
    "pgctl --timeout": "it is drawn as one of the caller's troubles",
    "pgctl --version": "no command runs",
    "--group": "it is always refused",
    **dict.fromkeys(("--config-file", "pgctl --dcs-url"), "the simulator gives each run its configuration"),
    "switchover --to-cluster": NOT_TYPED["unpair"],
    **{f"upgrade {name}": "a major upgrade needs sessions; the mode `upgrade` has its requests" for name in _MAJOR_UPGRADE},
}
"""Keyed like `VALUES`, each with the reason."""
_EXCLUDED_BY = {
    "--candidate": ("MEMBER", "--site"),
    "--site": ("MEMBER", "--candidate"),
    "--host": ("MEMBER", "--host"),
    **dict.fromkeys(("--all", "--match"), ("MEMBER",)),
    **dict.fromkeys(("--any", "--insist", "--scheduled"), ("--all", "--match")),
}
_NEEDS = {"--all": "--pending", "--match": "--pending", "--exclude": "--all"}
"""By these two tables few histories are spent on a usage error."""


@cache
def options_of(command: str) -> dict[str, click.Option]:
    """Returns the options of a command, or the global ones, by their first long name."""
    parameters = (program.cli if command == GLOBAL else command_table.load_command(command)).params
    options = (each for each in parameters if isinstance(each, click.Option))
    return {next(name for name in each.opts if name.startswith("--")): each for each in options}


def is_exempt(command: str, name: str) -> bool:
    return name in NOT_DRAWN or f"{command} {name}" in NOT_DRAWN


def _spellings(command: str, name: str) -> list[tuple[str, ...]]:
    """Returns each way to give the option."""
    option = options_of(command)[name]
    if option.is_flag:
        return [(each,) for each in (name, *option.secondary_opts)]
    choices = option.type.choices if isinstance(option.type, click.Choice) else ()
    return [(name, value) for value in choices or VALUES.get(f"{command} {name}") or VALUES.get(name, ())]


def draw(key: object, command: str, given: Sequence[str] = ()) -> tuple[str, ...]:
    """Returns options to add to the `given` words of that command, about one on average.

    Each option has a generator of its own, seeded by `key`, so a new one changes only the histories that it is drawn for.
    """
    words: list[str] = []
    names = [name for name in options_of(command) if not is_exempt(command, name)]
    for name in names:
        rng = random.Random(f"{key} {command} {name}")
        if rng.random() < 0.15 and _fits(name, {*given, *words}) and (spellings := _spellings(command, name)):
            words += rng.choice(spellings)
    return tuple(words)


def _fits(name: str, words: set[str]) -> bool:
    return name not in words and words.isdisjoint(_EXCLUDED_BY.get(name, ())) and _NEEDS.get(name, "") in {*words, ""}


def all_commands() -> Iterator[str]:
    """Yields the name of each command of the program, and for a group those of its commands."""
    for name in command_table.all_commands():
        command = command_table.load_command(name)
        yield from (f"{name} {each}" for each in command.commands) if isinstance(command, click.Group) else (name,)
