"""The last line of the cluster's `/history`, kept in the data directory in case the DCS is put back to an earlier state.

It is a fact about the data's timeline, so it stays true in a clone or a backup. A failure is only logged: without the file
the DCS is trusted.
"""

import logging
from pathlib import Path

from pgctl.model.documents import cluster as cluster_documents
from pgctl.model.history import History
from pgctl.model.values import json_values
from pgctl.postgresql import files
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_NAME = "pgctl.promotion.json"


def read(data_dir: Path) -> History:
    """Not `known` without a usable file."""
    try:
        text = files.read_own(data_dir / _NAME)
    except ServerError as error:
        log.debug("%s", error)
        return History()
    return cluster_documents.read_promotion(json_values.fields(json_values.load(text or "{}")))


def write(data_dir: Path, history: History) -> None:
    """Replaces the file if it differs, unless a later release wrote it. Removes it for an empty history."""
    try:
        files.read_own(data_dir / _NAME)
        if history.lines:
            files.write_if_changed(data_dir / _NAME, file_versions.dumps(cluster_documents.write_promotion(history)))
        else:
            files.remove_if_there(data_dir / _NAME)
    except ServerError as error:
        log.warning("the last promotion could not be recorded beside the data: %s", error)
