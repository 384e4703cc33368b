"""Asks PostgreSQL which parameters it would reject, before it starts with them.

One bad value prevents a start, and makes a running server reject the whole reload, with its primary_conninfo. `postgres -C`
reads a configuration as a start would, names each error, needs no data directory, and takes 20 ms. Source: PostgreSQL 15,
postgres, option -C.

A misspelt name in the operator's own file prevents a start as well. That file is never changed: it is included while the
server accepts it, and otherwise its valid lines are copied instead. Lines of ALTER SYSTEM can only be changed in
postgresql.auto.conf itself.
"""

import logging
from collections import deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from pgctl.model.members.member import RejectedParameter
from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql import files, programs
from pgctl.postgresql.config import config_files, config_text, own_file, paths, rejections, requirements
from pgctl.postgresql.config.own_file import Line
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_WITHIN = Seconds(30.0)
_LEFT_OUT = "# left out by pgctl-agent: "
_PLAIN_MESSAGES = (
    "--lc_messages=C", "--log_destination=stderr", "--log_min_messages=info", "--log_line_prefix=",
    "--log_error_verbosity=default",
)  # fmt: skip
"""Keeps the parameters in question from changing how errors are reported."""
_taken: deque[int] = deque(maxlen=8)
"""Hashes of the accepted texts. A text is checked again after the program was replaced, or a start has failed."""


def accepted(instance: Instance) -> tuple[Options, tuple[RejectedParameter, ...]]:
    """Returns the options without the rejected parameters, and those parameters. Raises ServerError if the check fails."""
    until = instance.after(_WITHIN)
    found = {
        name: rejected(instance, section, until, managed=name == "parameters")
        for name, section in rejections.sections(instance.options).items()
    }
    taken = rejections.apply(instance.options, found)
    unmet = (
        *requirements.unmet_by_slots(instance.data_dir, taken),
        *missing_libraries(replace(instance, options=taken), until),
    )
    taken = replace(taken, parameters=rejections.corrected(taken.parameters, unmet))
    return taken, tuple(dict.fromkeys([*(each for section in found.values() for each in section), *unmet]))


def missing_libraries(instance: Instance, until: Instant) -> tuple[RejectedParameter, ...]:
    """As `requirements.missing_libraries`; empty if unknown."""
    if not any(instance.options.parameters.get(name) for name in requirements.PRELOADED):
        return ()
    library_dir = _printed(instance, until, "pg_config", "--pkglibdir")
    configured = str(instance.options.parameters.get("dynamic_library_path") or "$libdir")
    # A relocated server finds libraries beside its binaries, while an old pg_config reports the former directory.
    beside = {str(Path(instance.bin_dir).parent / "lib")} if instance.bin_dir else set()
    near = {*configured.split(":"), *beside}
    if not library_dir or not requirements.missing_libraries(instance.options, near, library_dir):
        return ()
    path = f"--config-file={paths.main(instance)}"  # the operator's own file may name other places
    in_force = _printed(instance, until, "postgres", "-C", "dynamic_library_path", "-D", str(instance.data_dir), path)
    search = {*near, *(in_force or "").split(":")} - {""}
    return requirements.missing_libraries(instance.options, search, library_dir)


def _printed(instance: Instance, until: Instant, program: str, *arguments: str) -> str:
    """What a program prints in one line; empty if it fails or is missing."""
    try:
        done = instance.run([program, *arguments], until)
    except ServerError:
        return ""
    return done.lines[-1] if done.ok and done.lines else ""


def in_force(instance: Instance, name: str, until: Instant) -> str | None:
    """The value that these binaries would use for a parameter on the data here; None if they do not know it."""
    if (configured := instance.options.parameters.get(name)) is not None:
        return str(configured) if name in _names(instance, until) else None
    path = f"--config-file={paths.main(instance)}"
    return _printed(instance, until, "postgres", "-C", name, "-D", str(instance.data_dir), path) or None


def rejected(
    instance: Instance, section: Mapping[str, object], until: Instant, *, managed: bool = False
) -> tuple[RejectedParameter, ...]:
    """The parameters of the section that the server rejects. `managed` adds a cluster's limits. Raises ServerError."""
    misread = rejections.misread(section, managed=managed)
    asked = rejections.texts(section, {each.name for each in misread})
    lines = [Line(config_text.assignments({name: value}).strip(), name=name, value=value) for name, value in asked.items()]
    return suggest(instance, (*misread, *faults(instance, lines, until).values()), until)


def faults(instance: Instance, lines: Sequence[Line], until: Instant) -> dict[int, RejectedParameter]:
    """The lines that the server rejects, by index. Raises ServerError."""
    found = {index: line.rejected(line.fault) for index, line in enumerate(lines) if line.fault}
    instead = dict.fromkeys(found, "")
    while output := read(instance, own_file.text(lines, instead), until):
        left = [index for index in range(len(lines)) if instead.get(index) != ""]
        new = own_file.faults(output, lines, left) or _one_by_one(instance, lines, left, until)
        if not new:
            break
        for index, each in new.items():
            again = index in found  # the replacement was rejected too
            found[index] = found[index]._replace(used="") if again else each
            instead[index] = own_file.replacement(found[index])
    return found


def _one_by_one(
    instance: Instance, lines: Sequence[Line], left: Sequence[int], until: Instant
) -> dict[int, RejectedParameter]:
    """Checks each line alone, for an error message that names no parameter."""
    return {
        index: lines[index].rejected("not a valid value; " + output[0].partition(":")[2].strip())
        for index in left
        if lines[index].name and (output := read(instance, lines[index].text, until))
    }


def read(instance: Instance, text: str, until: Instant) -> tuple[str, ...]:
    """PostgreSQL's messages about a configuration file with this text; empty if it is valid. Raises ServerError."""
    program = instance.program("postgres")
    question = hash((program, programs.stamp(program), text))
    if question in _taken:
        return ()
    with files.memory_file(text) as path:
        words = ("-C", "data_directory", "-D", "/", "--data_directory=/", f"--config-file={path}")
        done = instance.run([program, *words, *_PLAIN_MESSAGES], until)
    if done.ok:
        _taken.append(question)
        return ()
    if not any("contains errors" in line for line in done.lines):
        raise ServerError("postgres -C failed", detail=done.quote)
    return tuple(line for line in done.lines if "skipping missing configuration file" not in line)


def forget() -> None:
    """Clears the cache of accepted texts: a locale, for example, may have been removed meanwhile."""
    _taken.clear()


def suggest(instance: Instance, rejected: Iterable[RejectedParameter], until: Instant) -> tuple[RejectedParameter, ...]:
    """The rejected parameters, with the nearest name of this version for each unknown one."""
    found = tuple(rejected)
    return rejections.with_suggestions(found, _names(instance, until)) if any(each.unknown for each in found) else found


def _names(instance: Instance, until: Instant) -> tuple[str, ...]:
    """The parameters that this version of PostgreSQL describes."""
    names: list[str] = []
    instance.run(["postgres", "--describe-config"], until, on_line=lambda line: names.append(line.partition("\t")[0]))
    return tuple(names)


# --- the operator's own file ------------------------------------------------------------------------------------------


def write_files(
    instance: Instance, conf: ServerConfig, recovery: Mapping[str, str] | None = None
) -> tuple[bool, tuple[RejectedParameter, ...]]:
    """As `config.files.write`, but leaves out the operator's lines that the server rejects. Raises ServerError.

    Returns whether a file changed, and the rejected lines.
    """
    config_files.keep_own_file(instance)
    wanted = config_files.settings(instance, conf, recovery)
    until = instance.after(_WITHIN)
    try:
        text, rejected = _accepted_lines(instance, wanted, until)
        altered, by_sql = _check_auto_conf(instance, until)
    except ServerError as error:
        log.warning("could not ask PostgreSQL whether it can take the operator's own configuration: %s", error)
        return config_files.write(instance, conf, recovery), ()
    return config_files.write(instance, conf, recovery, own=text) or altered, (*rejected, *by_sql)


def _check_auto_conf(instance: Instance, until: Instant) -> tuple[bool, tuple[RejectedParameter, ...]]:
    """Comments out the lines of postgresql.auto.conf that the server rejects, and restores those that it accepts again.

    ALTER SYSTEM does not check whether a library exists, and a server always reads this file.
    """
    path = instance.data_dir / "postgresql.auto.conf"
    written = files.read_text(path) or ""
    lines = [
        own_file.read_line(line.removeprefix(_LEFT_OUT), path, number) for number, line in enumerate(written.split("\n"), 1)
    ]
    found = _line_faults(instance, lines, until) if any(line.name for line in lines) else {}
    text = "\n".join(f"{_LEFT_OUT}{line.text}" if index in found else line.text for index, line in enumerate(lines))
    changed = files.write_if_changed(path, text) if written else False
    return changed, tuple(found[index]._replace(used="") for index in sorted(found))


def _accepted_lines(
    instance: Instance, overridden: Collection[str], until: Instant
) -> tuple[str | None, tuple[RejectedParameter, ...]]:
    """What to write instead of the operator's file, and which lines are left out; None to include the whole file.

    Its lines for `overridden` parameters do not count. Raises ServerError.
    """
    path = paths.main(instance).parent / paths.included(instance)
    try:
        lines = [line for line in own_file.lines(path) if line.name not in overridden]
    except ServerError as error:
        return "", (RejectedParameter("custom_conf", str(path), str(error)),)
    found = _line_faults(instance, lines, until)
    if not found:
        return None, ()
    rejected = suggest(instance, (found[index] for index in sorted(found)), until)
    return own_file.text(lines, {index: own_file.replacement(each) for index, each in found.items()}), rejected


def _line_faults(instance: Instance, lines: Sequence[Line], until: Instant) -> dict[int, RejectedParameter]:
    """As `faults`, and also the lines that name a missing library. Raises ServerError."""
    found = faults(instance, lines, until)
    in_force = {line.name: index for index, line in enumerate(lines) if line.name and index not in found}
    values = Options(parameters={name: lines[index].value for name, index in in_force.items()})
    for each in missing_libraries(replace(instance, options=values), until):
        found[in_force[each.name]] = lines[in_force[each.name]].rejected(each.reason, each.used)
    return found
