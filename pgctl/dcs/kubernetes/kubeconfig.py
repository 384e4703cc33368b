"""Reads a kubeconfig: one file, or several that are merged.

The first file that has a value wins. Each cluster, user and context is taken whole from the first file that has its name. A
relative path starts at that file's directory. Source:
kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig.
"""

import os
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from pgctl.config import privileges, text_files, yaml_text
from pgctl.primitives.errors import ConfigError

Section = Mapping[str, Any]

_KIND_BY_LIST = {"clusters": "cluster", "users": "user", "contexts": "context"}
"""A kubeconfig's lists, and the field that holds each row's settings, as in `users: [{name: admin, user: {...}}]`."""


class Entry(NamedTuple):
    """A cluster, user or context, and the file that defines it."""

    fields: Section
    path: str

    def file(self, name: str) -> str:
        """Returns the full path of a file that a field names; empty without one."""
        value = self.fields.get(name)
        return resolve_path(self.path, str(value)) if value else ""


def read(paths: Sequence[str], context: str) -> tuple[Entry, Entry, Entry]:
    """Returns the named or current context, its cluster, and its user, which is empty if the context names none.

    Missing files are skipped. Raises ConfigError.
    """
    existing_paths = tuple(path for path in paths if os.path.exists(path))
    if not existing_paths:
        raise ConfigError(
            "could not locate the Kubernetes API server",
            detail=f"this is not a pod with a service account, and there is no {' nor '.join(paths)}",
            hint="In a pod, let its service account's token be mounted; elsewhere set KUBECONFIG.",
        )
    privileges.act_for(*existing_paths)  # root becomes the user who controls the files
    entries, current_context = _merge_files(existing_paths)

    def find_entry(kind: str, name: str) -> Entry:
        if (kind, name) in entries:
            return entries[kind, name]
        missing = f'there is no {kind} "{name}" in {" or ".join(existing_paths)}'
        raise ConfigError(
            missing if name else f"{' or '.join(existing_paths)} names no current {kind}",
            hint="Set kubernetes.context to one that is there.",
        )

    context_entry = find_entry("context", context or current_context)
    user = context_entry.fields.get("user")
    return (
        context_entry,
        find_entry("cluster", str(context_entry.fields.get("cluster"))),
        find_entry("user", str(user)) if user else Entry({}, context_entry.path),
    )


def _merge_files(paths: Sequence[str]) -> tuple[Mapping[tuple[str, str], Entry], str]:
    """Returns the entries of all files by their kind and name, and the name of the current context, which may be empty."""
    entries: dict[tuple[str, str], Entry] = {}
    current_context = ""
    for path in paths:
        document = _require_mapping(_read_yaml(path), path)
        current_context = current_context or str(document.get("current-context") or "")
        for list_name, kind in _KIND_BY_LIST.items():
            for row in document.get(list_name) or ():
                name = str(_require_mapping(row, path).get("name"))
                entries.setdefault((kind, name), Entry(_require_mapping(row.get(kind) or {}, path), path))
    return entries, current_context


def resolve_path(path: str, name: str) -> str:
    """Resolves `name` relative to the directory of the file `path`."""
    return os.path.join(os.path.dirname(os.path.abspath(path)), name)


def text_of(path: str) -> str:
    """Returns a file's text. Raises ConfigError."""
    privileges.act_for(path)
    try:
        with open(path, "rb") as file:
            return text_files.decode(file.read(text_files.MAX_BYTES + 1))
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read {path}", detail=getattr(error, "strerror", "") or str(error)) from error


def _require_mapping(value: object, path: str) -> Section:
    if not isinstance(value, dict):
        raise ConfigError(f"{path} is not a kubeconfig")
    return value


def _read_yaml(path: str) -> object:
    """Parses a file. An empty file, which kubectl may create, gives an empty document."""
    try:
        return yaml_text.load(text_of(path)) or {}
    except ValueError as error:
        raise ConfigError(f"{path} is not valid YAML") from error
