"""This is the program `pgctl-agent`: it parses the arguments, reads the configuration, and runs the agent.

SIGTERM and SIGINT shut the agent down; SIGHUP reloads its configuration. No other module of the agent prints.
"""

import argparse
import logging
import os
import secrets
import signal
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from pgctl import __version__
from pgctl.agent import refusal, rulebook, start_trial
from pgctl.agent.system import init, late_modules, logs, memory
from pgctl.agent.wiring import FEATURES, Agent
from pgctl.config import check, load, local, machine, printed, privileges, sample, secret_files, units
from pgctl.config.reader import Problem
from pgctl.config.sections import Configuration
from pgctl.config.units import Unit
from pgctl.primitives import linux, offload
from pgctl.primitives.errors import ConfigError, ExitCode, Failure, PgctlError, explained

log = logging.getLogger("pgctl.agent")


@dataclass(slots=True)
class Arguments:
    """The parsed command line."""

    file: str | None = None
    instead_of: str | None = None
    """The systemd unit of the Patroni whose configuration the agent is to use."""
    validate_config: bool = False
    generate_sample_config: bool = False
    generate_config: bool = False
    dsn: str | None = None
    ignore_listen_port: bool = False
    print: bool = False


def parse_arguments(words: Sequence[str]) -> Arguments:
    """Parses the command line. Exits with 2 on a usage error."""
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
    parser.add_argument(
        "-p", "--print", action="store_true", help="with --validate-config: print it if valid, without secrets"
    )
    parser.add_argument("--generate-config", action="store_true", help="not supported: use `pgctl setup --adopt`")
    parser.add_argument("--dsn", help="not supported: it belongs to --generate-config")
    arguments = parser.parse_args(words, Arguments())
    if arguments.print and not arguments.validate_config:
        parser.error("--print needs --validate-config")
    return arguments


def main(words: list[str] | None = None) -> int:
    """Runs the program, and returns its exit code."""
    if words is None:  # this runs as a program of its own, so it may change the whole process
        privileges.enable_protection()
        offload.enable()
    arguments = parse_arguments(sys.argv[1:] if words is None else words)
    environment = load.take_environment()
    try:
        return _run_command(arguments, environment)
    except PgctlError as error:
        print_error(error)
        return ExitCode.FAILED


def _run_command(arguments: Arguments, environment: Mapping[str, str]) -> int:
    """Does what the arguments ask for, which by default is to run the agent. Returns the exit code. Raises PgctlError."""
    if arguments.generate_config or arguments.dsn is not None:
        raise ConfigError(
            "--generate-config and its --dsn are not supported",
            hint="`pgctl setup --adopt` makes a running server the first member, and writes its configuration. "
            "To write the file yourself, begin with --generate-sample-config.",
        )
    if arguments.generate_sample_config:
        _generate_sample(arguments.file)
        return ExitCode.DONE
    if arguments.file == "rules":
        rulebook.show_rules(print)
        return ExitCode.DONE
    path = arguments.file
    patroni_unit = None
    if arguments.instead_of:
        patroni_unit = units.read(arguments.instead_of)
        if arguments.validate_config:  # a person runs this, so it has neither the unit's user nor its variables
            units.check_readable(patroni_unit)
            environment = {**units.variables(patroni_unit), **environment}
        path = units.patroni_config_file(patroni_unit, environment)
    if arguments.validate_config:
        return validate(
            path, environment, listen_ports=not arguments.ignore_listen_port, unit=patroni_unit, prints=arguments.print
        )
    if init.is_process_one():  # in a container, process 1 must reap orphans, so the agent runs as its child
        return init.run(lambda: run(path, environment))
    return run(path, environment)


def _generate_sample(path: str | None) -> None:
    """Writes a sample configuration with new passwords to `path`, or prints one without passwords."""
    bin_dir = machine.missing_bin_dir()
    if path:
        write_private(path, sample.sample(bin_dir=bin_dir, new_password=partial(secrets.token_urlsafe, 18)))
    else:
        print(sample.sample(bin_dir=bin_dir), end="")


def write_private(path: str, text: str) -> None:
    """Writes a file that only its owner can read. Raises ConfigError, also if the file is not empty."""
    with explained(f"cannot write {path}", kind=ConfigError):
        exists = os.path.lexists(path)
        create_flags = 0 if exists else os.O_CREAT | os.O_EXCL
        # Root first becomes the user who controls the file, or the directory in which it is created.
        privileges.act_for(path if exists else privileges.nearest_existing(path))
        descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC | create_flags, 0o600)
        with open(descriptor, "w", encoding="utf-8") as file:
            if os.fstat(descriptor).st_size:
                raise ConfigError(f"{path} is not empty", hint="Name another file, or remove this one first.")
            os.fchmod(descriptor, 0o600)
            file.write(text)


def print_error(error: PgctlError) -> None:
    """Prints message, detail and hint to standard error, one line each."""
    print(f"pgctl-agent: error: {error.message}", file=sys.stderr)
    for label, text in (("detail", error.detail), ("hint", privileges.hint(error))):
        if text:
            print(f"{label}: {text}", file=sys.stderr)


def validate(
    path: str | None, environment: Mapping[str, str], *, listen_ports: bool, unit: Unit | None = None, prints: bool = False
) -> int:
    """Prints all that would keep the agent from starting, and other problems of the configuration, to standard error.

    Warnings alone do not fail. `unit` is Patroni's, if the agent is to replace it. With `prints`, a valid configuration
    goes to standard output. Raises ConfigError.
    """
    document, source, load_problems = load.document(path, environment)
    trial_problems = list(start_trial.of_unit(unit)) if unit else []
    refusal_to_read = None
    try:  # this comes first, because root may become the agent's user here
        configuration = _read_configuration(path, environment)
    except PgctlError as error:
        refusal_to_read = error
    else:
        trial_problems.extend(start_trial.failure_of("log", partial(logs.check, configuration.log)))
        trial_problems.extend(start_trial.failure_of("log.dir", partial(logs.check_file, configuration.log)))
        trial_problems.extend(
            start_trial.problems(configuration, environment, FEATURES.clone_methods, is_host_ready=unit is not None)
        )
    with_secrets, secret_problems = secret_files.read(document)
    static_problems = check.problems(
        with_secrets, (*load_problems, *secret_problems), machine=machine.ThisMachine(), listen_ports=listen_ports
    )
    # A trial that fails at a key with a known error would only repeat that.
    wrong_keys = {problem.key_path for problem in static_problems if problem.error}
    problems = [*static_problems, *(problem for problem in trial_problems if problem.key_path not in wrong_keys)]
    if refusal_to_read is not None and wrong_keys:
        problems.append(Problem(source, "is not tried on this host until its errors are corrected", error=False))
    elif refusal_to_read is not None:
        problems.append(Problem(source, str(refusal_to_read), privileges.hint(refusal_to_read)))
    for problem in problems:
        severity = "error" if problem.error else "warning"
        hint = f". {problem.hint}" if problem.hint else ""
        print(f"{severity}: {problem.key_path}: {problem.message}{hint}", file=sys.stderr)
    if any(problem.error for problem in problems):
        return ExitCode.FAILED
    if prints:
        print(printed.as_yaml(document), end="")
    return ExitCode.DONE


def _read_configuration(path: str | None, environment: Mapping[str, str]) -> Configuration:
    """Reads the configuration. Raises ConfigError.

    If root runs this, the process becomes the user who can change the configuration or the `postgres` binary, if any can.
    """
    configuration = local.read(path, environment)
    postgres = configuration.postgres
    if program := machine.ThisMachine().find_binary(postgres.bin_names.get("postgres", "postgres"), postgres.bin_dir):
        privileges.act_for(program)
    if privileges.are_dropped():
        linux.allow_own_user()  # PostgreSQL's binaries read files from this process's memory
    return configuration


def run(path: str | None, environment: Mapping[str, str]) -> int:
    """Runs the agent until it ends. Raises PgctlError if it cannot start."""
    try:
        return _run(path, environment)
    except PgctlError as error:
        refusal.record(error, path, environment)
        raise


def _check_access_and_name(configuration: Configuration) -> None:
    """Checks the passwords and the member's name. Raises ConfigError for an error, and logs a mere warning."""
    this_machine = machine.ThisMachine()
    has_data = bool(this_machine.entries(configuration.postgres.data_dir))
    access_problems = list(check.access_problems(configuration, has_data=has_data))
    load.raise_errors(access_problems, configuration.source)
    for problem in access_problems:
        log.warning("%s %s", problem.key_path, problem.message)
    name_problem = check.name_problem(configuration.agent.name, configuration.postgres.data_dir, this_machine)
    if name_problem is not None:
        load.raise_errors([name_problem], configuration.source)
        log.warning("the name of this member %s. %s", name_problem.message, name_problem.hint)


def _run(path: str | None, environment: Mapping[str, str]) -> int:
    """Reads the configuration, sets up the log and the signals, and runs the agent until it ends."""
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
    _check_access_and_name(configuration)
    agent = Agent(configuration, path, environment, logs.set_up_after)
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: agent.loop.stop())
    signal.signal(signal.SIGHUP, lambda *_: agent.loop.ask_reload())
    quit_reason = agent.run()
    if quit_reason:
        failure = Failure.parse(quit_reason)
        raise ConfigError(failure.message, hint=failure.hint)
    log.info("pgctl-agent ended")
    return ExitCode.DONE
