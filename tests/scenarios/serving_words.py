"""What a scenario says of a server that does not serve, after the lines of `reader` that it adds to.

fails disk|postmaster|sessions 40              the probe has failed for so many seconds
fails queries 0                                the probe has not; `server hung silent 40` gives the time
        [flushed 3]  [restarted 90]            seconds since WAL last moved, and since the server was killed for a restart
        [unseen]  [off]                        its postmaster was never found; primary_probe_timeout is 0
fails-on b sessions                            that peer says the same of its own server
gave-way 100 900                               seconds since leaders gave way for such a failure
"""

from dataclasses import replace
from datetime import UTC, datetime

from pgctl.ha.failover import serving
from pgctl.model.event_history.events import Event, EventHistory
from pgctl.model.server.serving import Cause, FailedProbe, ProbeResult

NOW, WALL = 1000.0, 1_700_000_000.0


def fails(draft, words):
    cause = Cause(words.first())
    failure = FailedProbe(cause, NOW - words.number(cause))
    probe = {Cause.DISK: ProbeResult(write=failure), Cause.QUERIES: ProbeResult()}.get(cause, ProbeResult(login=failure))
    draft.server = replace(draft.server, probe=probe, postmaster=None if words.flag("unseen") else draft.server.postmaster)
    flushed, restarted = words.number("flushed") or NOW, words.number("restarted")
    known = draft.memory.of(serving.Serving)._replace(lsn=draft.server.lsn, moved_at=NOW - flushed)
    draft.memory = draft.memory.put(known._replace(restarted_at=restarted and NOW - restarted))
    if words.flag("off"):
        draft.cluster = draft.cluster._replace(settings=draft.cluster.settings._replace(primary_probe_timeout=0))


def fails_on(draft, words):
    name = words.first()
    changes = {"probe_failure": words.value(name), "withdrawn": "does not serve"}
    draft.peers = [replace(peer, **changes) if peer.name == name else peer for peer in draft.peers]


def gave_way(draft, words):
    words.used |= set(range(len(words.words)))
    times = (datetime.fromtimestamp(WALL - int(ago), UTC).isoformat() for ago in words.words)
    events = tuple(Event(at, "demotion", "b", rule=serving.FAILOVER_RULE) for at in times)
    draft.cluster = draft.cluster._replace(event_history=EventHistory(events))


READERS = {"fails": fails, "fails-on": fails_on, "gave-way": gave_way}
