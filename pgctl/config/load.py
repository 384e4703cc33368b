"""Reads the configuration from files and the environment. No other module reads them.

The environment overrides the file. For a directory, its .yml and .yaml files are read in the order of their names. Mappings
merge, lists and scalars replace, and null deletes. Without a file only the environment counts.
"""

import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any

from pgctl.config import build, dcs_url, file_paths, privileges, table, text_files, units, variables, yaml_text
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
"""The command line's configuration files; the first that exists counts, unless one is named. See also `_defaults`."""
CTL_VARIABLES = ("PGCTL_CONFIG_FILE", "PATRONICTL_CONFIG_FILE")
DCS_VARIABLES = ("PGCTL_DCS_URL", "DCS_URL")

_PLATFORM = {
    "KUBERNETES_SERVICE_HOST": "service_host",
    "KUBERNETES_SERVICE_PORT": "service_port",
    "KUBECONFIG": "kubeconfig",
}
"""Variable → option of the section `kubernetes`."""
_ACCOUNTS = {"restapi": ("authentication", "operator", "reader"), "ctl": ("authentication",)}
"""Section → its accounts. They survive a repetition of the section, which would otherwise leave the REST API open."""
_QUOTE = "Quote it. If a server has the converted password by now, quote that one, or change it on the server too."
_FOR_PEOPLE = ("EDITOR", "VISUAL", "PAGER", "HOME", "SHELL", "TERM", "COLUMNS", "LINES", "NO_COLOR", "TZ", "LOGLEVEL")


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
    text, source, _ = ctl_document(path, environment)
    if "access" in text and not dcs_url_text and path not in (None, "", _default_path()):
        _refuse_dcs_of_variables(source, environment)
    url = dcs_url_text or next((environment[name] for name in DCS_VARIABLES if environment.get(name)), None)
    if url:
        store = dcs_url.section(url, text)
        text = {key: value for key, value in text.items() if key not in table.DCS_SECTIONS}
        text |= {store.kind: dict(store.options), "namespace": store.namespace}
    text = with_platform_settings(text, environment, agent=False)
    if insecure:
        text = merge.merge_patch(text, {"ctl": {"insecure": True}})[0]
    act_for_files(text, agent=False)
    reader = Reader(text)
    configuration = build.ctl_configuration(reader, source=source)
    raise_errors(reader.problems, source)
    return configuration


def load_agent_file(path: str, *, insecure: bool = False) -> CtlConfiguration:
    """Reads the file of this host's agent for a command. Like the agent, it ignores a variable with the URL of a DCS."""
    environment = {name: value for name, value in os.environ.items() if name not in DCS_VARIABLES}
    return load_ctl(path, insecure=insecure, environment=environment)


def _refuse_dcs_of_variables(access_file: str, environment: Mapping[str, str]) -> None:
    """Raises ConfigError if a variable names a DCS, which would be read in place of the named file's agents."""
    for name, value in environment.items():
        sections = variables.document({name: value})[0] if variables.is_recognised(name) else {}
        if value and (name in DCS_VARIABLES or any(kind in sections for kind in table.DCS_SECTIONS)):
            raise ConfigError(
                f"the access file {access_file} and the variable {name} may lead to different clusters",
                hint=f"Unset {name} to use the file's cluster.",
            )


def ctl_document(
    path: str | None, environment: Mapping[str, str] | None = None
) -> tuple[dict[str, Any], str, tuple[Problem, ...]]:
    """As `document`, for the command line: reads `path`, or else the first default file that exists."""
    environment = dict(os.environ) if environment is None else environment
    path = ctl_path(path, environment)
    _require_file(path)  # a variable in its place could be another cluster's configuration
    return document(path, {**_unit_variables(path), **environment})


def ctl_path(path: str | None, environment: Mapping[str, str] = os.environ) -> str | None:
    """The command line's configuration file: `path`, else that of a variable, else the first default that exists."""
    named = path or next((environment[name] for name in CTL_VARIABLES if environment.get(name)), None)
    return os.path.expanduser(named) if named else _default_path()


def act_for_files(text: Mapping[str, Any], *, agent: bool) -> None:
    """Has root become the user who controls the files that an agent, or else the command line, uses. Raises ConfigError.

    The owner of the data directory comes first: the agent runs as that user, and uses all of them, whoever owns them.
    """
    if not privileges.is_root():
        return
    sections = (*table.DCS_SECTIONS, "ctl", "restapi", *(("postgresql", "log", "pgctl") if agent else ()))
    paths = [privileges.nearest_existing(path) for name in sections for path in table.named_files(text.get(name))]
    data_dir = Reader(text).text("postgresql.data_dir")
    if data_dir and any(map(privileges.controllers, paths)):
        with suppress(ConfigError):
            privileges.act_for(privileges.nearest_existing(data_dir))
    privileges.act_for(*paths)


def document(path: str | None, environment: Mapping[str, str]) -> tuple[dict[str, Any], str, tuple[Problem, ...]]:
    """Returns the merged document, which may be empty, its source, and the problems of the files and variables themselves.

    Raises ConfigError.
    """
    problems: list[Problem] = []
    if path is None or not os.path.exists(path):  # an agent's unit or image may name a file that the variable replaces
        name = next((name for name in variables.WHOLE_DOCUMENT if environment.get(name)), None)
        if name is not None:
            return _mapping(environment[name], name, problems), name, tuple(problems)
    _require_file(path)
    patch, unusable = variables.document(environment)
    merged = table.merge_documents(_from_path(path, problems) if path else {}, patch)
    problems += [Problem("environment", sentence) for sentence in unusable]
    return merged, path or "environment", tuple(problems)


def _require_file(path: str | None) -> None:
    if path is not None and not os.path.exists(path):
        raise ConfigError(
            f"there is no configuration file {path}",
            hint="Check the path. `pgctl-agent --generate-sample-config` prints one.",
        )


def with_platform_settings(text: dict[str, Any], environment: Mapping[str, str], *, agent: bool) -> dict[str, Any]:
    """Adds the location of the Kubernetes API server, from a pod's variables or from KUBECONFIG.

    Only agents keep `bypass_api_service`: a command asks the API service, once.
    """
    section = text.get("kubernetes")
    if not isinstance(section, Mapping):
        return text
    platform = {key: environment[name] for name, key in _PLATFORM.items() if environment.get(name)}
    options = {key: value for key, value in section.items() if agent or key != "bypass_api_service"}
    return {**text, "kubernetes": {**platform, **options}}


def take_environment() -> Mapping[str, str]:
    """Returns the environment, and removes pgctl's variables from the process so that no child sees their secrets."""
    inherited = dict(os.environ)
    for name in inherited:
        if variables.is_recognised(name):
            del os.environ[name]
    return inherited


def child_environment(**more: str) -> Mapping[str, str]:
    """The environment for a program that replaces this one: without pgctl's variables, and with `more`."""
    take_environment()
    return {**os.environ, **more}


def environment() -> Mapping[str, str]:
    """The variables that the command line may read: libpq's, those of the clouds, and the user's preferences."""
    return {
        name: value
        for name, value in os.environ.items()
        if name in _FOR_PEOPLE or name.startswith(("PG", "LC_", "LANG", "XDG_", "AWS_", "AZURE_", "GOOGLE_"))
    }


def unreadable_defaults() -> list[str]:
    """The command line's configuration files that exist and that this user may not read."""
    return [path for path in _defaults() if os.path.exists(path) and not os.access(path, os.R_OK)]


def _default_path() -> str | None:
    return next((path for path in _defaults() if os.access(path, os.R_OK)), None)


def _defaults() -> list[str]:
    """Returns CTL_DEFAULTS, and the file of this host's unit of Patroni if there is only one.

    That file precedes the host's other files if the unit runs the agent. Otherwise it comes last.
    """
    of_user = [os.path.expanduser(path) for path in CTL_DEFAULTS if path.startswith("~")]
    of_host = [path for path in CTL_DEFAULTS if not path.startswith("~")]
    if len(patroni_units()) != 1:
        return [*of_user, *of_host]
    ((path, (unit, _)),) = patroni_units().items()
    return [*of_user, path, *of_host] if unit.runs_agent else [*of_user, *of_host, path]


@cache
def patroni_units() -> Mapping[str, tuple[units.Unit, Mapping[str, str]]]:
    """Returns this host's units of Patroni and their variables, by their configuration files.

    They are read once, because root may become a user who cannot read them.
    """
    return {path: (unit, units.variables(unit)) for path, unit in units.patroni_units_by_file().items()}


def _unit_variables(path: str | None) -> Mapping[str, str]:
    """Returns the variables with which a unit completes this file, such as a password."""
    return patroni_units()[path][1] if path and path in patroni_units() else {}


def _from_path(path: str, problems: list[Problem]) -> dict[str, Any]:
    """Reads a file, or merges a directory's .yml and .yaml files; later names win."""
    privileges.act_for(path)
    if not os.path.isdir(path):
        return _from_file(path, problems)
    try:
        names = sorted(name for name in os.listdir(path) if name.endswith((".yml", ".yaml")))
        files = [f"{path}/{name}" for name in names if stat.S_ISREG(os.stat(f"{path}/{name}").st_mode)]
    except OSError as error:
        raise ConfigError(f"cannot read {error.filename}", detail=error.strerror or "") from error
    if not files:
        raise ConfigError(f"no .yml or .yaml file in {path}")
    privileges.act_for(*files)
    first, *others = (_from_file(name, problems) for name in files)
    for later in others:
        first = table.merge_documents(first, later)
    return first


def _from_file(path: str, problems: list[Problem]) -> dict[str, Any]:
    with explained(f"cannot read {path}", kind=ConfigError), open(path, "rb") as file:
        data = file.read(text_files.MAX_BYTES + 1)
        mode, read_only = os.fstat(file.fileno()).st_mode, os.fstatvfs(file.fileno()).f_flag & os.ST_RDONLY
    try:
        document = _mapping(text_files.decode(data), path, problems)
    except ValueError as error:
        raise ConfigError(f"cannot read {path}", detail=str(error)) from error
    if mode & stat.S_IWOTH and not read_only:
        problems.append(
            Problem(
                path,
                "may be written by every user of this host, and names commands that run here",
                f"Run `chmod o-w {path}`.",
            )
        )
    elif mode & stat.S_IROTH and _has_secret(document):
        problems.append(
            Problem(
                path, "has passwords, and may be read by every user of this host", f"Run `chmod o-r {path}`.", error=False
            )
        )
    return file_paths.resolve(document, os.path.dirname(path))


def _mapping(text: str, source: str, problems: list[Problem]) -> dict[str, Any]:
    """The YAML mapping in `text`. Raises ConfigError."""
    repeated: list[yaml_text.Repeated] = []
    try:
        value = yaml_text.load(text, repeated)
    except ValueError as error:
        raise ConfigError(f"{source} is not valid YAML", detail=str(error)) from error
    if not isinstance(value, dict):
        raise ConfigError(f"{source} is {'empty' if value is None else 'not a mapping of names to values'}")
    sections = {str(key): _with_account(inner) if key in _ACCOUNTS else inner for key, inner in value.items()}
    for each in repeated:
        more = ", except for accounts that it lacks" if each.key_path in _ACCOUNTS else ""
        problems.append(Problem(each.key_path, each.warning(source) + more, error=False))
    problems += [
        Problem(each.key_path, each.warning(source), _QUOTE, error=False)
        for each in yaml_text.retyped(text)
        if _is_text(each)
    ]
    for key_path, _, dropped in reversed(repeated):
        earlier = _with_account(dropped)
        last = sections.get(key_path)
        if key_path in _ACCOUNTS and isinstance(earlier, dict) and isinstance(last, dict):
            sections[key_path] = last | {
                key: earlier[key] for key in _ACCOUNTS[key_path] if key in earlier and key not in last
            }
    return sections


def _is_text(found: yaml_text.Retyped) -> bool:
    """Whether the value was meant as text. `mode: 0644` and `mode: off` are what they seem."""
    shape = next((key.shape for key in table.TABLE if key.key_path == found.key_path), "")
    if shape == "secret" or found.key_path.endswith("password"):
        return True
    custom = "." in found.key_path.partition(".parameters.")[2]
    return not isinstance(found.value, bool) and (shape == "text" or custom or (found.surprising and ":" in found.typed))


def _with_account(section: Any) -> Any:
    """Converts the older form `auth: name:password` to `authentication`."""
    if not isinstance(section, dict) or not section.get("auth"):
        return section
    username, _, password = str(section["auth"]).partition(":")
    account = {"username": username, "password": password}
    return {"authentication": account, **{key: value for key, value in section.items() if key != "auth" and value}}


def _has_secret(document: Mapping[str, Any]) -> bool:
    return any(
        _has_secret(value) if isinstance(value, Mapping) else value and str(key).endswith(("password", "token"))
        for key, value in document.items()
    )


def raise_errors(problems: list[Problem], source: str) -> None:
    """Raises ConfigError when any problem is an error."""
    errors = list(dict.fromkeys(problem for problem in problems if problem.error))
    if errors:
        lines = [f"{problem.key_path}: {problem.message}" for problem in errors]
        hints = list(dict.fromkeys(problem.hint for problem in errors if problem.hint))
        message = f"the configuration in {source} cannot be used"
        raise ConfigError(message, detail="; ".join(lines), hint=" ".join(hints))
