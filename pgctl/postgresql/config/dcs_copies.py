"""Keeps copies of some DCS state in the data directory, in case the DCS is emptied or restored to an earlier state.

The copies are the last promotion, and the names of the synchronous standbys and of the slots. They are facts about the
data's cluster, so they stay true in a clone or a backup. Without a file the DCS is trusted. The cluster's settings are kept
by `settings_copy`, in Patroni's format.
"""

from pathlib import Path

from pgctl.model.documents import cluster_documents
from pgctl.model.server import agent_files
from pgctl.model.server.server_state import KeptNames
from pgctl.model.values import json_values
from pgctl.model.wal.history import History
from pgctl.postgresql import kept_files


def read_promotion(data_dir: Path) -> History:
    """Returns the copy of the last line of `/history`. Without a usable file, the result is not `known`."""
    return cluster_documents.read_promotion(kept_files.load(data_dir, agent_files.PROMOTION))


def write_promotion(data_dir: Path, history: History) -> None:
    kept_files.write(data_dir, agent_files.PROMOTION, cluster_documents.write_promotion(history) or None)


def read_names(data_dir: Path, scope: str) -> KeptNames:
    """Returns the copied names. There are none without a usable file, or if the data come from another cluster."""
    document = kept_files.load(data_dir, agent_files.NAMES)
    if document.get("scope") != scope:
        return KeptNames()
    return KeptNames(json_values.texts(document.get("synchronous")), json_values.texts(document.get("slots")))


def write_names(data_dir: Path, scope: str, names: KeptNames) -> None:
    kept_files.write(data_dir, agent_files.NAMES, {"scope": scope, **names._asdict()} if any(names) else None)
