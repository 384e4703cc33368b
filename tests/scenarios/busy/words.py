"""What scenarios say of a busy server, beside the words of `reader`.

server standby  redo 0/40                      where its last checkpoint or restartpoint began
unchecked 3                                    it was promoted so many seconds ago, and has had no checkpoint since
crashed 0.5                                    `failover_on_crash` is on, and the primary crashed so many seconds ago
job prepare                                    the primary still serves, while its stop for a switchover is prepared
"""

from dataclasses import replace

from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.failover.last_primary import LastPrimary
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.types.jobs import Owns, Stop
from pgctl.model.reports.member_report import MemberReport
from tests.scenarios.reader import NOW

JOBS = {"prepare": Stop(checkpoint=True, handover=True, optional=True)}


def server(draft, words):
    draft.server = replace(draft.server, redo_lsn=words.lsn("redo"))


def unchecked(draft, words):
    draft.server = replace(draft.server, checkpoint_timeline=draft.server.timeline - 1)
    draft.memory = draft.memory.put(draft.memory.of(SyncEvidence)._replace(role_since=NOW - float(words.first())))


def crashed(draft, words):
    draft.cluster = draft.cluster._replace(settings=draft.cluster.settings._replace(failover_on_crash=True))
    draft.server = replace(draft.server, can_rewind=True)
    draft.memory = draft.memory.put(Downtime(since=NOW - float(words.first()), needs_recovery=True))
    draft.memory = draft.memory.put(LastPrimary(MemberReport(unmanaged_slots=(), async_subscriptions=())))


def job(draft, words):
    if words.first().startswith("prepare"):
        draft.job = replace(draft.job, taken=Owns.NOTHING)


READERS = {"server": server, "unchecked": unchecked, "crashed": crashed, "job": job}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    """A busy server has no jobs of its own."""
    return
