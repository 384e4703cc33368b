"""Keeps the files in a data directory that belong to its host, such as its certificate, through a rewind or a clone.

pg_rewind and pg_basebackup bring the source's files of the same names. So the host's own are copied beside the data
directory first, and put back before the next start. The copy outlives an agent that is killed meanwhile.
"""

import logging
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.config import hosts_file, own_file, paths
from pgctl.postgresql.instance import Instance

log = logging.getLogger(__name__)

_FILE_PARAMETERS = {
    "ssl_cert_file": "server.crt",
    "ssl_key_file": "server.key",
    "ssl_ca_file": "",
    "ssl_crl_file": "",
    "ssl_crl_dir": "",
    "ssl_dh_params_file": "",
    "krb_server_keyfile": "",
}
"""The parameters that name a file of the host, with their defaults. Source: PostgreSQL 15, 20.3."""


def save(instance: Instance) -> None:
    """Copies the host's files out of the data directory. Raises ServerError.

    If a copy exists already, it is not replaced: an interrupted rewind or clone may have overwritten the originals.
    """
    data_dir = instance.data_dir.resolve()
    saved = _saved_directory(instance)
    host_paths = [*_keys_and_certificates(instance), *_operator_config_files(instance)]
    names = sorted(set(_relative_paths_inside(data_dir, host_paths)))
    if saved.exists() or not names:
        return
    unfinished = saved.with_name(f"{saved.name}.new")
    with files.writing(unfinished):
        shutil.rmtree(unfinished, ignore_errors=True)
        unfinished.mkdir(mode=0o700)
        for name in names:
            _copy(data_dir / name, unfinished / name)
        unfinished.rename(saved)
        files.sync_directory(saved.parent)


def remove_links(instance: Instance) -> None:
    """Removes the symlinks to keys and certificates that `save` has copied. Raises ServerError.

    pg_rewind sees the source's link as a regular file, and refuses a target where the same name is a link.
    """
    data_dir = instance.data_dir.resolve()
    for name in list(_relative_paths_inside(data_dir, _keys_and_certificates(instance))):
        if (data_dir / name).is_symlink() and (_saved_directory(instance) / name).is_symlink():
            files.remove_if_there(data_dir / name)


def restore(instance: Instance) -> None:
    """Moves the files that `save` has copied, if any, back into the data directory. Raises ServerError."""
    saved = _saved_directory(instance)
    if not saved.exists():
        return
    with files.writing(instance.data_dir):
        names = sorted(os.listdir(saved))
        for name in names:
            _copy(saved / name, instance.data_dir / name)
        shutil.rmtree(saved)
    log.info("this host's own files are back in the data directory: %s", ", ".join(names))


def _saved_directory(instance: Instance) -> Path:
    """Returns the directory for the copies: beside the data directory if that is possible, or else beside pgpass."""
    sibling = kept_files.path(instance.data_dir, agent_files.HOST_FILES)
    return sibling if os.access(sibling.parent, os.W_OK) else instance.pgpass.parent / f".{instance.name}.host-files"


def _keys_and_certificates(instance: Instance) -> list[Path]:
    """Returns the files that the `_FILE_PARAMETERS` name, and pg_hosts.conf with those that it names."""
    # Each source of values overrides those before it.
    values = {
        **_FILE_PARAMETERS,
        **own_file.values(paths.main(instance)),
        **instance.options.parameters,
        **own_file.values(instance.data_dir / "postgresql.auto.conf"),
    }
    # A keytab may be named as `FILE:path`. An absolute path replaces the data directory in the join.
    named = [instance.data_dir / str(values[name]).removeprefix("FILE:") for name in _FILE_PARAMETERS if values[name]]
    return [*named, *hosts_file.host_paths(instance)]


def _operator_config_files(instance: Instance) -> list[Path]:
    """Returns the configuration files that the operator has named, and that the agent does not write."""
    config_paths = [
        paths.auth_file(instance, kind) for kind in ("hba", "ident") if paths.is_operators_auth_file(instance, kind)
    ]
    if instance.options.custom_conf:
        config_paths.append(paths.main(instance).parent / paths.included(instance))
    return config_paths


def _relative_paths_inside(data_dir: Path, file_paths: list[Path]) -> Iterator[Path]:
    """Yields what must be saved for these files to stay usable, as paths relative to the data directory.

    That is each existing file itself, and each symlink in its path, as far as they lie inside the data directory.
    """
    for path in filter(os.path.exists, file_paths):
        links = [component for component in (path, *path.parents) if component.is_symlink()]
        link_locations = [link.parent.resolve() / link.name for link in links]
        for candidate in (path.resolve(), *link_locations):
            if data_dir in candidate.parents:
                yield candidate.relative_to(data_dir)


def _copy(source: Path, target: Path) -> None:
    """Copies a file, a link or a directory over the target. Raises OSError, ServerError."""
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    if source.is_symlink() or target.is_symlink():
        _remove(target)
    if source.is_symlink():
        target.symlink_to(os.readlink(source))
    elif source.is_dir():
        for entry in source.iterdir():
            _copy(entry, target / entry.name)
    elif os.access(source, os.R_OK):  # the server cannot use an unreadable file either
        files.write(target, source.read_bytes(), 0o600)


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
