"""Reads the configuration from files and the environment. No other module reads them, except `secret_files`.

The result is a *document*, the parsed YAML as a nested mapping, from which `build` makes typed sections. The environment
overrides the file. For a directory, its .yml and .yaml files are read in the order of their names. Mappings merge, lists and
scalars replace, and null deletes. Without a file only the environment is used.

A document's *source* says in messages where it came from: a path, the name of a variable, or "environment". Names with `ctl`
are for the command line. It may also be given an *access file*, which lists a cluster's agents instead of a DCS.
"""

import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any

from pgctl.config import build, dcs_url, file_paths, privileges, secret_files, table, text_files, units, variables, yaml_text
from pgctl.config.reader import Problem, Reader
from pgctl.config.sections import CtlConfiguration
from pgctl.model.values import merge
from pgctl.primitives.errors import ConfigError, explained

CTL_DEFAULTS = (
    "~/.config/pgctl/pgctl.yaml",
    "~/.config/patroni/patronictl.yaml",
    "/etc/pgctl/pgctl.yaml",
    "/etc/patroni/patroni.yml",
)
"""The command line's default configuration files. The first readable one is used. See also `_default_files`."""
CTL_VARIABLES = ("PGCTL_CONFIG_FILE", "PATRONICTL_CONFIG_FILE")
DCS_VARIABLES = ("PGCTL_DCS_URL", "DCS_URL")

_KUBERNETES_VARIABLES = {
    "KUBERNETES_SERVICE_HOST": "service_host",
    "KUBERNETES_SERVICE_PORT": "service_port",
    "KUBECONFIG": "kubeconfig",
}
"""The variables that locate the Kubernetes API server, each with its option in the section `kubernetes`."""
_ACCOUNTS = {"restapi": ("authentication", "operator", "reader"), "ctl": ("authentication",)}
"""The keys of the accounts in each section.

If a file has a section twice, YAML drops the first occurrence. pgctl keeps the accounts of that occurrence, because without
them the REST API would need no login.
"""
_SUPERUSER_PASSWORD = ("postgresql.authentication.superuser.password",)
"""The only secret of the section `postgresql` that the command line uses."""
_QUOTE_HINT = "Quote it. If a server has the converted password by now, quote that one, or change it on the server too."
_PREFERENCE_VARIABLES = (
    "EDITOR",
    "VISUAL",
    "PAGER",
    "HOME",
    "SHELL",
    "TERM",
    "COLUMNS",
    "LINES",
    "NO_COLOR",
    "TZ",
    "LOGLEVEL",
)


def load_ctl(
    path: str | None = None,
    dcs_url_text: str | None = None,
    *,
    insecure: bool = False,
    environment: Mapping[str, str] | None = None,
) -> CtlConfiguration:
    """Loads the command line's configuration. A named file must exist; a default one need not.

    A URL replaces the DCS's address, and keeps the TLS files and credentials of that kind of DCS. Raises ConfigError.
    """
    environment = dict(os.environ) if environment is None else environment
    document, source, _ = ctl_document(path, environment)
    uses_access_file = "access" in document and not dcs_url_text
    if uses_access_file and _is_named_by_user(path):
        _refuse_dcs_in_variables(source, environment)
    url = dcs_url_text or next((environment[name] for name in DCS_VARIABLES if environment.get(name)), None)
    if url:
        store = dcs_url.section(url, document)
        document = {key: value for key, value in document.items() if key not in table.DCS_SECTIONS}
        document |= {store.kind: dict(store.options), "namespace": store.namespace}
    document = with_platform_settings(document, environment, agent=False)
    if insecure:
        document, _ = merge.merge_patch(document, {"ctl": {"insecure": True}})
    act_for_files(document, agent=False)
    document, problems = secret_files.read(document, _secrets_of_ctl(document))
    document, superuser_problems = secret_files.read(document, _SUPERUSER_PASSWORD)
    reader = Reader(document, problems)
    configuration = build.ctl_configuration(reader, source=source)
    raise_errors(reader.problems, source)
    superuser_problem = "; ".join(f"{problem.key_path}: {problem.message}" for problem in superuser_problems)
    return configuration._replace(superuser_problem=superuser_problem)


def _secrets_of_ctl(document: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the beginnings of the key paths of the secrets that every command needs."""
    sections = [*table.DCS_SECTIONS, "ctl"]
    if not Reader(document).text("ctl.authentication.username"):
        sections.append("restapi.authentication")
    return tuple(f"{section}." for section in sections)


def load_agent_file(path: str, *, insecure: bool = False) -> CtlConfiguration:
    """Loads the file of this host's agent for a command. Like the agent, it ignores a variable with the URL of a DCS."""
    environment = {name: value for name, value in os.environ.items() if name not in DCS_VARIABLES}
    return load_ctl(path, insecure=insecure, environment=environment)


def _is_named_by_user(path: str | None) -> bool:
    """Returns whether `path` names another file than the one that would be read by default."""
    return path not in (None, "", _default_path())


def _refuse_dcs_in_variables(access_file: str, environment: Mapping[str, str]) -> None:
    """Raises ConfigError if a variable names a DCS, which would be read instead of the access file's agents."""
    for name, value in environment.items():
        sets_dcs_section = _sets_dcs_section(name, value)
        if value and (name in DCS_VARIABLES or sets_dcs_section):
            raise ConfigError(
                f"the access file {access_file} and the variable {name} may lead to different clusters",
                hint=f"Unset {name} to use the file's cluster.",
            )


def _sets_dcs_section(variable: str, value: str) -> bool:
    """Returns whether the variable sets a key in the section of a DCS, as PGCTL_ETCD3_HOSTS does."""
    if not variables.is_recognised(variable):
        return False
    sections, _ = variables.document({variable: value})
    return any(kind in sections for kind in table.DCS_SECTIONS)


def ctl_document(
    path: str | None, environment: Mapping[str, str] | None = None
) -> tuple[dict[str, Any], str, tuple[Problem, ...]]:
    """Returns the command line's document, its source and its problems, from the file that `ctl_path` chooses.

    If a systemd unit runs with that file, the variables that the unit sets apply too.
    """
    environment = dict(os.environ) if environment is None else environment
    path = ctl_path(path, environment)
    # For a missing file `document` would use a variable such as PGCTL_CONFIGURATION, which may describe another cluster.
    _require_file(path)
    return document(path, {**_unit_variables(path), **environment})


def ctl_path(path: str | None, environment: Mapping[str, str] = os.environ) -> str | None:
    """Returns the command line's configuration file: `path`, else that of a variable, else the first readable default."""
    named_path = path or next((environment[name] for name in CTL_VARIABLES if environment.get(name)), None)
    return os.path.expanduser(named_path) if named_path else _default_path()


def act_for_files(document: Mapping[str, Any], *, agent: bool) -> None:
    """If root runs this process, becomes the user who controls the files that the document names. Raises ConfigError.

    A user controls a file if they can change or replace it, and root must not trust such a file. With `agent`, the files
    that only an agent uses count too.

    The owner of the data directory is tried first, because the agent runs as that user, and uses all of these files, whoever
    owns them.
    """
    if not privileges.is_root():
        return
    sections = [*table.DCS_SECTIONS, "ctl", "restapi"]
    if agent:
        sections += ["postgresql", "log", "pgctl"]
    files = [path for name in sections for path in table.named_files(document.get(name))]
    files += secret_files.named(document, _SUPERUSER_PASSWORD).values()
    paths = [privileges.nearest_existing(path) for path in files]
    data_dir = Reader(document).text("postgresql.data_dir")
    if data_dir and any(map(privileges.controllers, paths)):
        with suppress(ConfigError):
            privileges.act_for(privileges.nearest_existing(data_dir))
    privileges.act_for(*paths)  # does nothing if root has just become the owner of the data directory


def document(path: str | None, environment: Mapping[str, str]) -> tuple[dict[str, Any], str, tuple[Problem, ...]]:
    """Returns the merged document, its source, and the problems of the files and variables themselves.

    The document may be empty. If root runs this, it becomes the user who controls the file. Raises ConfigError.
    """
    problems: list[Problem] = []
    # A variable such as PGCTL_CONFIGURATION may hold the whole document. It also replaces a missing file, because an agent's
    # systemd unit or container image may name a file in any case.
    if path is None or not os.path.exists(path):
        name = next((name for name in variables.WHOLE_DOCUMENT if environment.get(name)), None)
        if name is not None:
            return _parse_document(environment[name], name, problems), name, tuple(problems)
    _require_file(path)
    variables_document, variable_errors = variables.document(environment)
    files_document = _read_file_or_directory(path, problems) if path else {}
    merged = table.merge_documents(files_document, variables_document)
    problems += [Problem("environment", sentence) for sentence in variable_errors]
    return merged, path or "environment", tuple(problems)


def overridden_values(path: str | None, environment: Mapping[str, str]) -> list[Problem]:
    """Returns a warning for each value in the file for which a variable has another. Raises ConfigError."""
    variables_document, _ = variables.document(environment)
    if not variables_document or path is None or not os.path.exists(path):
        return []
    in_file = Reader(_read_file_or_directory(path, []))
    in_variables = Reader(variables_document)
    problems = []
    for key in table.TABLE:
        is_in_both = in_file.raw(key.key_path) not in (None, "") and in_variables.raw(key.key_path) is not None
        # Mappings are merged, so each keeps its own names.
        if not is_in_both or key.shape == "mapping":
            continue
        if in_file.by_shape(key.key_path, key.shape) != in_variables.by_shape(key.key_path, key.shape):
            message = "has no effect in the file: a variable of the agent's environment overrides it"
            problems.append(Problem(key.key_path, message, error=False))
    return problems


def _require_file(path: str | None) -> None:
    if path is not None and not os.path.exists(path):
        raise ConfigError(
            f"there is no configuration file {path}",
            hint="Check the path. `pgctl-agent --generate-sample-config` prints one.",
        )


def with_platform_settings(document: dict[str, Any], environment: Mapping[str, str], *, agent: bool) -> dict[str, Any]:
    """Returns the document with the location of the Kubernetes API server, from a pod's variables or from KUBECONFIG.

    Only an agent keeps `bypass_api_service`. A command is short-lived, so it simply asks the API service.
    """
    section = document.get("kubernetes")
    if not isinstance(section, Mapping):
        return document
    platform = {key: environment[name] for name, key in _KUBERNETES_VARIABLES.items() if environment.get(name)}
    options = {key: value for key, value in section.items() if agent or key != "bypass_api_service"}
    return {**document, "kubernetes": {**platform, **options}}


def take_environment() -> Mapping[str, str]:
    """Returns the environment, and removes pgctl's variables from the process so that no child sees their secrets."""
    inherited = dict(os.environ)
    for name in inherited:
        if variables.is_recognised(name):
            del os.environ[name]
    return inherited


def child_environment(**extra_variables: str) -> Mapping[str, str]:
    """Returns the environment for a program that replaces this one: without pgctl's variables, with the given ones."""
    take_environment()
    return {**os.environ, **extra_variables}


def environment() -> Mapping[str, str]:
    """Returns the variables that the command line may read: libpq's, those of the clouds, and the user's preferences."""
    return {
        name: value
        for name, value in os.environ.items()
        if name in _PREFERENCE_VARIABLES or name.startswith(("PG", "LC_", "LANG", "XDG_", "AWS_", "AZURE_", "GOOGLE_"))
    }


def unreadable_defaults() -> list[str]:
    """Returns the command line's default configuration files that exist and that this user may not read."""
    return [path for path in _default_files() if os.path.exists(path) and not os.access(path, os.R_OK)]


def _default_path() -> str | None:
    return next((path for path in _default_files() if os.access(path, os.R_OK)), None)


def _default_files() -> list[str]:
    """Returns CTL_DEFAULTS, and the file of this host's unit of Patroni if there is only one.

    The user's own files come first. The unit's file comes next if the unit has been switched to run pgctl's agent, and
    otherwise last.
    """
    user_files = [os.path.expanduser(path) for path in CTL_DEFAULTS if path.startswith("~")]
    host_files = [path for path in CTL_DEFAULTS if not path.startswith("~")]
    if len(patroni_units()) != 1:
        return [*user_files, *host_files]
    (file_of_unit,) = patroni_units()
    unit, _ = patroni_units()[file_of_unit]
    if unit.runs_agent:
        return [*user_files, file_of_unit, *host_files]
    return [*user_files, *host_files, file_of_unit]


@cache
def patroni_units() -> Mapping[str, tuple[units.Unit, Mapping[str, str]]]:
    """Returns this host's systemd units of Patroni, each with its variables, by their configuration files.

    They are read once, because root may later become a user who cannot read them.
    """
    return {path: (unit, units.variables(unit)) for path, unit in units.patroni_units_by_file().items()}


def _unit_variables(path: str | None) -> Mapping[str, str]:
    """Returns the variables that the systemd unit of this configuration file sets, such as a password."""
    if not path or path not in patroni_units():
        return {}
    _, unit_variables = patroni_units()[path]
    return unit_variables


def _read_file_or_directory(path: str, problems: list[Problem]) -> dict[str, Any]:
    """Reads a file, or merges a directory's .yml and .yaml files; later names win.

    Root first becomes the user who controls the files. Their problems are added to `problems`.
    """
    privileges.act_for(path)
    if not os.path.isdir(path):
        return _read_file(path, problems)
    try:
        names = sorted(name for name in os.listdir(path) if name.endswith((".yml", ".yaml")))
        files = [f"{path}/{name}" for name in names if stat.S_ISREG(os.stat(f"{path}/{name}").st_mode)]
    except OSError as error:
        raise ConfigError(f"cannot read {error.filename}", detail=error.strerror or "") from error
    if not files:
        raise ConfigError(f"no .yml or .yaml file in {path}")
    privileges.act_for(*files)
    merged, *later_documents = (_read_file(name, problems) for name in files)
    for later in later_documents:
        merged = table.merge_documents(merged, later)
    return merged


def _read_file(path: str, problems: list[Problem]) -> dict[str, Any]:
    """Returns the document in one file, with its paths resolved. Unsafe permissions of the file are added to `problems`."""
    with explained(f"cannot read {path}", kind=ConfigError), open(path, "rb") as file:
        data = file.read(text_files.MAX_BYTES + 1)
        mode = os.fstat(file.fileno()).st_mode
        is_mounted_read_only = os.fstatvfs(file.fileno()).f_flag & os.ST_RDONLY
    try:
        document = _parse_document(text_files.decode(data), path, problems)
    except ValueError as error:
        raise ConfigError(f"cannot read {path}", detail=str(error)) from error
    if mode & stat.S_IWOTH and not is_mounted_read_only:
        message = "may be written by every user of this host, and names commands that run here"
        problems.append(Problem(path, message, f"Run `chmod o-w {path}`."))
    elif mode & stat.S_IROTH and _has_secret(document):
        message = "has passwords, and may be read by every user of this host"
        problems.append(Problem(path, message, f"Run `chmod o-r {path}`.", error=False))
    return file_paths.resolve(document, os.path.dirname(path))


def _parse_document(text: str, source: str, problems: list[Problem]) -> dict[str, Any]:
    """Parses the YAML mapping in `text`. Raises ConfigError.

    It adds warnings to `problems` for repeated keys, and for texts that YAML has converted, as it does 0123 to 83.
    """
    repetitions: list[yaml_text.Repeated] = []
    try:
        parsed = yaml_text.load(text, repetitions)
    except ValueError as error:
        raise ConfigError(f"{source} is not valid YAML", detail=str(error)) from error
    if not isinstance(parsed, dict):
        raise ConfigError(f"{source} is {'empty' if parsed is None else 'not a mapping of names to values'}")
    sections = {str(key): _convert_legacy_auth(value) if key in _ACCOUNTS else value for key, value in parsed.items()}
    for repetition in repetitions:
        caveat = ", except for accounts that it lacks" if repetition.key_path in _ACCOUNTS else ""
        problems.append(Problem(repetition.key_path, repetition.warning(source) + caveat, error=False))
    for retyped in yaml_text.retyped(text):
        if _is_meant_as_text(retyped):
            problems.append(Problem(retyped.key_path, retyped.warning(source), _QUOTE_HINT, error=False))
    _restore_dropped_accounts(sections, repetitions)
    return sections


def _restore_dropped_accounts(sections: dict[str, Any], repetitions: list[yaml_text.Repeated]) -> None:
    """Adds to a repeated section the accounts that only its earlier occurrences have, so that the REST API stays closed."""
    for repetition in reversed(repetitions):
        name = repetition.key_path
        dropped_section = _convert_legacy_auth(repetition.dropped)
        section = sections.get(name)
        if name in _ACCOUNTS and isinstance(dropped_section, dict) and isinstance(section, dict):
            lost_accounts = [key for key in _ACCOUNTS[name] if key in dropped_section and key not in section]
            sections[name] = section | {key: dropped_section[key] for key in lost_accounts}


def _is_meant_as_text(retyped: yaml_text.Retyped) -> bool:
    """Returns whether a value that YAML has converted was meant as text. `mode: 0644` and `mode: off` were not."""
    shape = next((key.shape for key in table.TABLE if key.key_path == retyped.key_path), "")
    if shape == "secret" or retyped.key_path.endswith("password"):
        return True
    if isinstance(retyped.value, bool):
        return False
    # A parameter with a dot, such as `app.version`, is an extension's or an application's, and may well be a text.
    is_custom_parameter = "." in retyped.key_path.partition(".parameters.")[2]
    is_base_60 = retyped.is_octal_or_base_60 and ":" in retyped.typed  # nobody who writes 2:30 means 150
    return shape == "text" or is_custom_parameter or is_base_60


def _convert_legacy_auth(section: Any) -> Any:
    """Returns the section with the older form `auth: name:password` converted to `authentication`."""
    if not isinstance(section, dict) or not section.get("auth"):
        return section
    username, _, password = str(section["auth"]).partition(":")
    account = {"username": username, "password": password}
    return {"authentication": account, **{key: value for key, value in section.items() if key != "auth" and value}}


def _has_secret(document: Mapping[str, Any]) -> bool:
    for key, value in document.items():
        if isinstance(value, Mapping):
            if _has_secret(value):
                return True
        elif value and str(key).endswith(("password", "token")):
            return True
    return False


def raise_errors(problems: list[Problem], source: str) -> None:
    """Raises ConfigError when any problem is an error."""
    errors = list(dict.fromkeys(problem for problem in problems if problem.error))
    if errors:
        lines = [f"{problem.key_path}: {problem.message}" for problem in errors]
        hints = list(dict.fromkeys(problem.hint for problem in errors if problem.hint))
        message = f"the configuration in {source} cannot be used"
        raise ConfigError(message, detail="; ".join(lines), hint=" ".join(hints))
