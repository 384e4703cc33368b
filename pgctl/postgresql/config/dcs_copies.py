"""What a member keeps of the DCS in its data directory, in case the DCS is emptied or put back to an earlier state.

These are facts about the data's cluster, so they stay true in a clone or a backup. A failure is only logged: without a file
the DCS is trusted. A file of a later release is left alone. The settings have a file of Patroni's format: `settings_copy`.
"""

import logging
from collections.abc import Mapping
from pathlib import Path

from pgctl.model.documents import cluster_documents
from pgctl.model.server.server_state import KeptNames
from pgctl.model.values import json_values
from pgctl.model.wal.history import History
from pgctl.postgresql import files
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_PROMOTION = "pgctl.promotion.json"
_NAMES = "pgctl.names.json"


def read_promotion(data_dir: Path) -> History:
    """The last line of `/history`; not `known` without a usable file."""
    return cluster_documents.read_promotion(_read(data_dir / _PROMOTION))


def write_promotion(data_dir: Path, history: History) -> None:
    _write(data_dir / _PROMOTION, cluster_documents.write_promotion(history))


def read_names(data_dir: Path, scope: str) -> KeptNames:
    """Empty without a usable file, and in data that was copied from another cluster."""
    found = _read(data_dir / _NAMES)
    if found.get("scope") != scope:
        return KeptNames()
    return KeptNames(json_values.texts(found.get("synchronous")), json_values.texts(found.get("slots")))


def write_names(data_dir: Path, scope: str, names: KeptNames) -> None:
    _write(data_dir / _NAMES, {"scope": scope, **names._asdict()} if any(names) else {})


def _read(path: Path) -> Mapping[str, object]:
    try:
        text = files.read_own(path)
    except ServerError as error:
        log.debug("%s", error)
        return {}
    return json_values.fields(json_values.load(text)) if text else {}


def _write(path: Path, document: Mapping[str, object]) -> None:
    """Replaces the file if it differs, and removes it for an empty document."""
    try:
        files.read_own(path)  # which refuses a later format
        if document:
            files.write_if_changed(path, file_versions.dumps(document))
        else:
            files.remove_if_there(path)
    except ServerError as error:
        log.warning("could not keep a copy of the DCS's state beside the data: %s", error)
