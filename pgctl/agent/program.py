"""`pgctl-agent`: arguments, configuration, signals, exit codes. The only module of the agent that prints.

SIGTERM and SIGINT shut the agent down; SIGHUP reloads its configuration.
"""

import logging
import os
import secrets
import signal
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from pgctl import __version__
from pgctl.agent import refusal
from pgctl.agent.rulebook import RULES
from pgctl.agent.system import init, late_modules, logs, memory
from pgctl.agent.wiring import Agent
from pgctl.config import check, load, local, machine, privileges, sample, table, units
from pgctl.config.reader import Problem
from pgctl.config.sections import Configuration
from pgctl.dcs import factory
from pgctl.ha import decide
from pgctl.postgresql.server import Server
from pgctl.primitives import linux, offload
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError, ExitCode, PgctlError, StoreUnreachable, explained
from pgctl.primitives.units import Seconds

_DCS_TRIAL_WITHIN = Seconds(5.0)

log = logging.getLogger("pgctl.agent")


@dataclass(slots=True)
class Arguments:
    """The parsed command line."""

    file: str | None = None
    instead_of: str | None = None
    validate_config: bool = False
    generate_sample_config: bool = False
    ignore_listen_port: bool = False


def parse_arguments(words: Sequence[str]) -> Arguments:
    """Parses the command line. Exits with 2 on a usage error."""
    if not words or (len(words) == 1 and not words[0].startswith("-")):
        return Arguments(words[0] if words else None)  # the usual start of an agent needs no parser
    if len(words) == 2 and words[0] == units.INSTEAD_OF:
        return Arguments(instead_of=words[1])
    import argparse

    parser = argparse.ArgumentParser(
        prog="pgctl-agent",
        description="Keeps one PostgreSQL server of a cluster available.",
        epilog="`pgctl-agent rules` prints the tables by which it decides.",
    )
    source = parser.add_mutually_exclusive_group()
    source.add_argument("file", nargs="?", metavar="FILE", help="configuration file or directory; default: environment")
    source.add_argument(units.INSTEAD_OF, metavar="UNIT", help="take the configuration that this unit gives to Patroni")
    parser.add_argument("--version", action="version", version=f"pgctl-agent {__version__}")
    parser.add_argument("--validate-config", action="store_true", help="print every error in the configuration, and exit")
    parser.add_argument(
        "--generate-sample-config",
        action="store_true",
        help="write a commented sample with new passwords to FILE, which only its owner may read, or print it with FIXME for"
        " each password; and exit",
    )
    parser.add_argument(
        "-i", "--ignore-listen-port", action="store_true", help="with --validate-config: ports may be in use"
    )
    return parser.parse_args(words, Arguments())


def main(words: list[str] | None = None) -> int:
    """Runs the program, and returns its exit code."""
    if words is None:  # the program itself, not a call from another one
        privileges.guard()
        offload.enable()
    chosen = parse_arguments(sys.argv[1:] if words is None else words)
    environment = load.take_environment()
    try:
        if chosen.generate_sample_config:
            bin_dir = machine.missing_bin_dir()
            if chosen.file:
                write_private(chosen.file, sample.sample(bin_dir=bin_dir, new_password=partial(secrets.token_urlsafe, 18)))
            else:
                print(sample.sample(bin_dir=bin_dir), end="")
            return ExitCode.DONE
        if chosen.file == "rules":
            decide.show(RULES, print)
            return ExitCode.DONE
        if chosen.instead_of:
            unit = units.read(chosen.instead_of)
            if chosen.validate_config:  # a person runs this, so it has neither the unit's user nor its variables
                units.check_readable(unit)
                environment = {**units.variables(unit), **environment}
            chosen.file = units.patronis_file(unit, environment)
        if chosen.validate_config:
            return validate(chosen.file, environment, listen_ports=not chosen.ignore_listen_port)
        if init.is_process_one():
            return init.run(lambda: run(chosen.file, environment))
        return run(chosen.file, environment)
    except PgctlError as error:
        print_error(error)
        return ExitCode.FAILED


def write_private(path: str, text: str) -> None:
    """Writes a file that only its owner can read. Raises ConfigError, also if the file is not empty."""
    with explained(f"cannot write {path}", kind=ConfigError):
        new = 0 if os.path.lexists(path) else os.O_CREAT | os.O_EXCL
        privileges.act_for(privileges.existing(path) if new else path)
        descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC | new, 0o600)
        with open(descriptor, "w", encoding="utf-8") as file:
            if os.fstat(descriptor).st_size:
                raise ConfigError(f"{path} is not empty", hint="Name another file, or remove this one first.")
            os.fchmod(descriptor, 0o600)
            file.write(text)


def print_error(error: PgctlError) -> None:
    """Prints message, detail and hint to standard error, one line each."""
    print(f"pgctl-agent: error: {error.message}", file=sys.stderr)
    for word, text in (("detail", error.detail), ("hint", privileges.hint(error))):
        if text:
            print(f"{word}: {text}", file=sys.stderr)


def validate(path: str | None, environment: Mapping[str, str], *, listen_ports: bool) -> int:
    """Prints every error in the configuration to standard error. Warnings alone do not fail. Raises ConfigError."""
    document, _, known = load.document(path, environment)
    faults: list[Problem] = []
    try:  # first, because root may become the agent's user here
        faults.extend(_try_configuration(_read_configuration(path, environment), environment))
    except PgctlError as error:
        print(f"warning: the server's parameters are not checked: {error.message}", file=sys.stderr)
    faults[:0] = check.problems(document, known, machine=machine.ThisMachine(), listen_ports=listen_ports)
    for fault in faults:
        word = "error" if fault.error else "warning"
        print(f"{word}: {fault.place}: {fault.message}{'. ' + fault.hint if fault.hint else ''}", file=sys.stderr)
    return ExitCode.FAILED if any(fault.error for fault in faults) else ExitCode.DONE


def _read_configuration(path: str | None, environment: Mapping[str, str]) -> Configuration:
    """Reads the configuration. Root becomes the user who controls it, or the server's binary. Raises ConfigError."""
    configuration = local.read(path, environment)
    postgres = configuration.postgres
    if program := machine.ThisMachine().program(postgres.bin_names.get("postgres", "postgres"), postgres.bin_dir):
        privileges.act_for(program)
    if privileges.dropped():
        linux.allow_own_user()  # PostgreSQL's binaries read files from this process's memory
    return configuration


def _try_configuration(configuration: Configuration, environment: Mapping[str, str]) -> Iterator[Problem]:
    """The errors that show only when the log, the DCS and the server try the configuration.

    Only a wrong setting is an error. The rest are warnings, because what the file names may be created later. Raises
    PgctlError if the server cannot be asked.
    """
    try:
        logs.check(configuration.log)
    except ConfigError as error:
        yield Problem("log", f"{error.message}: {error.detail}" if error.detail else error.message)
    section = configuration.store
    missing = [path for path in table.named_files(section.options) if not os.access(os.path.expanduser(path), os.R_OK)]
    try:
        if missing and section.kind != "sqlite":  # whose file the first agent creates
            yield Problem(section.kind, f"was not tried, because {missing[0]} cannot be read yet", error=False)
        elif not missing:
            with closing(factory.open_store(section, SystemClock())) as store:
                store.snapshot(budget=_DCS_TRIAL_WITHIN)
    except StoreUnreachable as error:
        yield Problem(section.kind, f"cannot be read now: {error}", error=False)
    except ConfigError as error:
        yield Problem(section.kind, f"cannot be used: {error}")
    dynamic = configuration.bootstrap.dcs.get("postgresql") if configuration.bootstrap else None
    server = Server(configuration.postgres, "", SystemClock(), name="", environment=environment)
    for each in server.rejected_parameters(dynamic if isinstance(dynamic, Mapping) else {}, with_own=True):
        yield Problem("postgresql.parameters", f"PostgreSQL cannot take {each}", error=False)


def run(path: str | None, environment: Mapping[str, str]) -> int:
    """Runs the agent until it ends. Raises PgctlError if it cannot start."""
    try:
        return _run(path, environment)
    except PgctlError as error:
        refusal.record(error, path, environment)
        raise


def _run(path: str | None, environment: Mapping[str, str]) -> int:
    memory.use_one_arena()
    late_modules.preload()
    configuration = _read_configuration(path, environment)
    logs.set_up(configuration.log)
    log.info(
        "pgctl-agent %s  member=%s cluster=%s configuration=%s",
        __version__,
        configuration.agent.name,
        configuration.agent.scope,
        configuration.source,
    )
    for warning in configuration.warnings:
        log.warning("%s", warning)
    here = machine.ThisMachine()
    passwords = list(check.access_problems(configuration, works=bool(here.entries(configuration.postgres.data_dir))))
    load.raise_errors(passwords, configuration.source)
    for each in passwords:
        log.warning("%s %s", each.place, each.message)
    fault = check.name_problem(configuration.agent.name, configuration.postgres.data_dir, here)
    if fault is not None:
        load.raise_errors([fault], configuration.source)
        log.warning("the name of this member %s. %s", fault.message, fault.hint)
    agent = Agent(configuration, path, environment, logs.set_up)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: agent.loop.stop())
    signal.signal(signal.SIGHUP, lambda *_: agent.loop.ask_reload())
    reason = agent.run()
    if reason:
        raise ConfigError(reason)
    log.info("pgctl-agent ended")
    return ExitCode.DONE
