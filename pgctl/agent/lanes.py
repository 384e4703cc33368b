"""Requests that may block are grouped in *lanes*, such as the one for the DCS. A lane runs one call at a time."""

from collections.abc import Mapping
from typing import Any

from pgctl.ha.types.effects import (
    AskMembers,
    AskPeers,
    CancelJob,
    EndPromise,
    EndReplayBlockers,
    ExtendLease,
    FindMissingWal,
    KeepLeaderRecord,
    KeepLogicalSlots,
    KillServer,
    MarkData,
    MoveFence,
    NudgeStandbys,
    Quit,
    ReadActivity,
    ReadClock,
    ReadCluster,
    ReadLeaderSyncNames,
    ReadLeaseDeadline,
    ReadPredecessor,
    ReadPromise,
    ReadServer,
    ReadUpstreamHistory,
    RefuseRequest,
    RemoveReplacedData,
    Request,
    RequestCheckpoint,
    Resign,
    ResumeLease,
    RunCallback,
    SetSlots,
    StartJob,
    TryWrite,
    WriteConf,
)
from pgctl.ha.types.view import ShowView

DIRECT_REQUESTS = (
    ReadCluster,
    TryWrite,
    ReadServer,
    ReadClock,
    ReadLeaseDeadline,
    ReadPromise,
    ShowView,
    AskPeers,
    AskMembers,
    KeepLogicalSlots,
    StartJob,
    CancelJob,
    MoveFence,
    ExtendLease,
    ResumeLease,
    Resign,
    EndPromise,
    Quit,
    RefuseRequest,
    RemoveReplacedData,
)
"""These requests do not block, or keep their time limits themselves. The driver runs every other request in a lane."""

# A lane's name is the subject of the message that says that a call takes too long.
CONFIGURATION = "the work on the server's configuration"
FENCE = "the start of the fence process"
CALLBACK = "the start of a callback"
DCS = "the DCS"
SERVER = "the server"
QUERY = "the question to a server"
HISTORY = "the comparison with the upstream's history"
MISSING_WAL = "the search for missing WAL"
RECORD = "the write of the leader record"
KILL = "the kill of the server"
ORPHANS = "the search for processes of the crashed server"
REMOVAL = "the removal of replaced data"

BY_REQUEST: Mapping[type[Request[Any]], str] = {
    KillServer: KILL,  # it has a lane of its own, because the others may hang on the server's disk
    RunCallback: CALLBACK,  # likewise: a member whose disk hangs must still give up its address
    **dict.fromkeys((WriteConf, NudgeStandbys, RequestCheckpoint, EndReplayBlockers, SetSlots), CONFIGURATION),
    **dict.fromkeys((ReadLeaderSyncNames, ReadPredecessor, ReadActivity), QUERY),
    ReadUpstreamHistory: HISTORY,  # a lane keeps only one late answer, and a cycle may need both of these
    KeepLeaderRecord: RECORD,
    MarkData: SERVER,  # the server is not read again until the mark is on disk
    FindMissingWal: MISSING_WAL,
}
"""This maps a request to its lane. A request that is not listed goes to the DCS."""
WAL_COMPARISONS = (HISTORY, MISSING_WAL)
"""The work in these lanes compares the local WAL with that of another server."""
