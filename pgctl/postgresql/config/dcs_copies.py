"""Keeps copies of some DCS state in the data directory, in case the DCS is emptied or restored to an earlier state.

The copies are the last promotion, and the names of the synchronous standbys and of the slots. They are facts about the
data's cluster, so they stay true in a clone or a backup. A failure is only logged: without a file the DCS is trusted. A file
that a later release of pgctl wrote is left alone. The cluster's settings are kept by `settings_copy`, in Patroni's format.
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

_PROMOTION_FILE = "pgctl.promotion.json"
_NAMES_FILE = "pgctl.names.json"


def read_promotion(data_dir: Path) -> History:
    """Returns the copy of the last line of `/history`. Without a usable file, the result is not `known`."""
    return cluster_documents.read_promotion(_read(data_dir / _PROMOTION_FILE))


def write_promotion(data_dir: Path, history: History) -> None:
    _write(data_dir / _PROMOTION_FILE, cluster_documents.write_promotion(history))


def read_names(data_dir: Path, scope: str) -> KeptNames:
    """Returns the copied names. There are none without a usable file, or if the data come from another cluster."""
    document = _read(data_dir / _NAMES_FILE)
    if document.get("scope") != scope:
        return KeptNames()
    return KeptNames(json_values.texts(document.get("synchronous")), json_values.texts(document.get("slots")))


def write_names(data_dir: Path, scope: str, names: KeptNames) -> None:
    _write(data_dir / _NAMES_FILE, {"scope": scope, **names._asdict()} if any(names) else {})


def _read(path: Path) -> Mapping[str, object]:
    try:
        text = files.read_versioned(path)
    except ServerError as error:
        log.debug("%s", error)
        return {}
    return json_values.fields(json_values.load(text)) if text else {}


def _write(path: Path, document: Mapping[str, object]) -> None:
    """Replaces the file if it differs, and removes it for an empty document."""
    try:
        files.read_versioned(path)  # it raises for a later format, which must not be overwritten
        if document:
            files.write_if_changed(path, file_versions.dumps(document))
        else:
            files.remove_if_there(path)
    except ServerError as error:
        log.warning("could not keep a copy of the DCS's state beside the data: %s", error)
