"""What scenarios say of a primary on which pg_resetwal was run, or may have been, beside the words of `reader`.

reset                                   after `history`: the comparison has found a reset
uncompared                              the upstream was asked for that comparison, and has not answered
server standby  [detached] [held-back]  it has no upstream; its data is marked as one that must get no WAL
followed a  [withheld]                  the last configuration has named that upstream, or has only remembered it
"""

from dataclasses import replace

from pgctl.model.server.server_config import ServerConfig, Upstream
from pgctl.model.wal.timelines import Parting


def reset(draft, _words):
    draft.upstream_history = draft.upstream_history._replace(parted=Parting.WAL_RESET)


def uncompared(draft, _words):
    draft.upstream_unanswered = True


def server(draft, words):
    draft.server = replace(draft.server, detached=words.flag("detached"), held_back=words.flag("held-back"))


def followed(draft, words):
    upstream = Upstream(words.first(), "10.0.0.1", 5432)
    conf = ServerConfig(withheld=upstream) if words.flag("withheld") else ServerConfig(upstream=upstream)
    draft.memory = draft.memory._replace(conf=conf)


JOBS = {}
READERS = {"reset": reset, "uncompared": uncompared, "server": server, "followed": followed}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    """It adds no job."""
    return
