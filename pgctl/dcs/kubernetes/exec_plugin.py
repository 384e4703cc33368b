"""Runs a kubeconfig's credential plugin as kubectl does. EKS, GKE and AKS need one.

The plugin gets its input in KUBERNETES_EXEC_INFO, and prints a token or a certificate with its expiry. It may ask questions
only at a terminal, and must end in time. Source: kubernetes.io/docs/reference/access-authn-authz/authentication, "client-go
credential plugins".
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgctl.config import privileges, variables
from pgctl.dcs.kubernetes import kubeconfig
from pgctl.dcs.kubernetes.kubeconfig import Entry
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.units import Seconds, Wall

_GROUP = "client.authentication.k8s.io/"
_VERSIONS = (f"{_GROUP}v1", f"{_GROUP}v1beta1")
_HARMLESS_VARIABLES = ("PATH", "HOME", "USER", "LOGNAME", "LANG", "TZ")
"""The environment variables that a plugin inherits when root runs it as another user."""
_MODES = ("Never", "IfAvailable", "Always")


@dataclass(frozen=True, slots=True)
class ExecPlugin:
    """A plugin's command and settings, as the kubeconfig gives them."""

    command: tuple[str, ...]
    version: str
    """The `apiVersion` of the plugin's input and output."""
    mode: str
    """The `interactiveMode`: whether the plugin asks questions `Never`, `IfAvailable` (at a terminal) or `Always`."""
    environment: Mapping[str, str] = field(repr=False)
    cluster: Mapping[str, object] | None = field(repr=False)
    """The cluster's address and CA, if the plugin wants them in its input (`provideClusterInfo`)."""
    install_hint: str = ""

    @property
    def name(self) -> str:
        return os.path.basename(self.command[0])

    @property
    def interactive(self) -> bool:
        """Whether the plugin may ask questions at the terminal.

        A plugin that root runs as another user may not, because it could type commands into root's terminal.
        """
        return self.mode != "Never" and not privileges.are_dropped() and sys.stdin is not None and sys.stdin.isatty()


class PluginCredential(NamedTuple):
    """A plugin's output. `certificate` includes the key. Without `expires` it is valid until it is refused."""

    token: str
    certificate: str
    expires: Wall | None


def read_plugin(user: Entry, cluster: Mapping[str, object]) -> ExecPlugin | None:
    """Reads the plugin of a kubeconfig's user; None if it has none. Raises ConfigError."""
    section = user.fields.get("exec")
    if not section:
        return None
    command = str(section.get("command") or "")
    version = str(section.get("apiVersion") or "")
    mode = str(section.get("interactiveMode") or "IfAvailable")
    if not command or version not in _VERSIONS or mode not in _MODES:
        raise ConfigError(
            f"the program that logs in to Kubernetes is misconfigured in {user.path}",
            detail=f"command={command or 'none'} apiVersion={version or 'none'} interactiveMode={mode}",
            hint=f"apiVersion must be {' or '.join(_VERSIONS)}: a newer version of your cloud's tool writes it.",
        )
    program = kubeconfig.resolve_path(user.path, command) if "/" in command else command
    arguments = [str(argument) for argument in section.get("args") or ()]
    environment = {str(variable.get("name")): str(variable.get("value")) for variable in section.get("env") or ()}
    # Root must not run another user's program or script as root, so it becomes the user who controls those files.
    privileges.act_for(*_files_in_command(program, arguments, environment.get("PATH")))
    return ExecPlugin(
        command=(program, *arguments),
        version=version,
        mode=mode,
        environment=environment,
        cluster=cluster if section.get("provideClusterInfo") else None,
        install_hint=str(section.get("installHint") or ""),
    )


def _files_in_command(program: str, arguments: Sequence[str], search_path: str | None) -> list[str]:
    """Returns the program's file, if it is known, and the arguments that are files, such as a script."""
    program_file = shutil.which(program, path=search_path)
    if not program_file and "/" in program:
        program_file = program
    argument_files = [argument for argument in arguments if os.path.isfile(argument)]
    return [program_file, *argument_files] if program_file else argument_files


def run(plugin: ExecPlugin, timeout: Seconds) -> PluginCredential:
    """Runs the plugin, and returns the credential that it prints. Raises StoreUnreachable if it fails."""
    interactive = plugin.interactive
    if plugin.mode == "Always" and not interactive:
        raise _login_error(plugin, "it asks a person, and there is no terminal")
    environment = _environment(plugin, interactive=interactive)
    try:
        process = subprocess.run(
            plugin.command,
            env=environment,
            stdin=None if interactive else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=None if interactive else subprocess.PIPE,
            timeout=max(0.0, timeout),
            start_new_session=privileges.are_dropped(),
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise _login_error(plugin, f"it did not end within {timeout:.1f} s") from error
    except OSError as error:
        # An unreadable directory in PATH makes a missing program look like a forbidden one.
        reason = str(error.strerror).lower() if shutil.which(plugin.command[0]) else "no such file"
        raise _login_error(plugin, reason, plugin.install_hint) from error
    if process.returncode:
        last_error_line = (process.stderr or b"").decode(errors="replace").strip().rpartition("\n")[2]
        explanation = f" ({last_error_line})" if last_error_line else ""
        raise _login_error(plugin, f"it exited with status {process.returncode}{explanation}")
    return _parse_credential(plugin, process.stdout)


def _environment(plugin: ExecPlugin, *, interactive: bool) -> dict[str, str]:
    """Returns the plugin's environment, with its input. pgctl's own variables are left out, since they may hold secrets."""
    spec: dict[str, object] = {"interactive": interactive}
    if plugin.cluster:
        spec["cluster"] = plugin.cluster
    plugin_input = json.dumps({"apiVersion": plugin.version, "kind": "ExecCredential", "spec": spec})
    inherited = {name: value for name, value in os.environ.items() if not variables.is_recognised(name)}
    if privileges.are_dropped():
        inherited = {name: value for name, value in inherited.items() if name in _HARMLESS_VARIABLES}
    return {**inherited, **plugin.environment, "KUBERNETES_EXEC_INFO": plugin_input}


def _parse_credential(plugin: ExecPlugin, output: bytes) -> PluginCredential:
    document: Any = json_values.load(output.decode(errors="replace"))
    status = document.get("status") if isinstance(document, dict) else None
    if not isinstance(status, dict) or document.get("apiVersion") != plugin.version:
        raise _login_error(plugin, f"it did not print an ExecCredential of {plugin.version}")
    certificate = str(status.get("clientCertificateData") or "")
    key = str(status.get("clientKeyData") or "")
    token = str(status.get("token") or "")
    is_pair_incomplete = bool(certificate) != bool(key)
    if is_pair_incomplete or not (token or certificate):
        raise _login_error(plugin, "it printed neither a token nor a certificate with its key")
    expires, _ = json_values.timestamp(status.get("expirationTimestamp"))
    return PluginCredential(
        token=token,
        certificate=f"{certificate}\n{key}" if certificate else "",
        expires=Wall(expires.timestamp()) if expires else None,
    )


def _login_error(plugin: ExecPlugin, why: str, hint: str = "") -> StoreUnreachable:
    return StoreUnreachable(f"{plugin.name} could not log in to Kubernetes", detail=why, hint=hint)
