"""What a scenario says of a cluster's partner, after the lines of `reader`. This cluster is the first of the two.

pair 2  [ends 0/50]  [forced]  [step stopping]  [by a]  [cleared 3]  [ran]  [for 3]  [tried]  [lost]  [abandoned 1]
        its term, and where the WAL of the term before ends; the step, and the member that is to stop; seconds since the last
        evidence that this cluster is the primary one; its server has run as the primary during the step, which is so many
        seconds old; the last cycle tried to store the record; the partner is declared lost; the last timeline left behind
        [pooler]: its hosts have HAProxy and PgBouncer from `setup`
        [refused]: the DCS accepts no writes; [unanswered]: a write of `/config` has got no answer
heard 3  [ends 0/50]  [forced]  [declined]  [ago 9]  [since 20]  [fenced]  [keeps 0/90]  [work_mem 8MB]
        the partner's term, and seconds since it was last and first heard; the partner has stopped; from where it keeps WAL;
        one of its settings
        [from dr2]  [no-dcs]  [writable]: the member that reports, if not its leader dr1; it cannot read its DCS; its server
        accepts writes. There may be a line for each member. [refused]: its DCS accepts no writes
"""

from pgctl.ha.failover.superseded import Clearance, UnansweredWrite
from pgctl.ha.outage.unwritable_dcs import Writes
from pgctl.ha.types import effects
from pgctl.model.reports.partner import Contact, Report
from pgctl.model.settings import pair_setting, settings_document
from pgctl.model.settings.pair_setting import Address, Pair, Step, Term
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.pair.rules import following, protocol
from pgctl.pair.rules.protocol import StepProgress
from pgctl.pair.rules.table import ConfigWrite

NOW = 1000.0
MEMBERS = {"dr1": Address("http://10.0.1.1:8008/patroni", "postgres://10.0.1.1:5432/postgres"), "dr2": Address()}
JOBS = {}


def _term(words):
    declined = "it was paused" if words.flag("declined") else ""
    return Term(int(words.first()), 1, words.lsn("ends") or 0, words.flag("forced"), declined)


def pair(draft, words):
    step = Step(words.value("step", "settled").replace("-", " "))
    record = Pair("p", "dr", True, _term(words), step, words.value("by"), leader="dr1", members=MEMBERS)
    record = record._replace(partner_lost=words.flag("lost"), abandoned_timeline=int(words.number("abandoned") or 0))
    cleared = words.number("cleared")
    progress = StepProgress(protocol.step_of(record), NOW - (words.number("for") or 0), words.flag("ran"))
    draft.memory = draft.memory.put(Clearance(None if cleared is None else NOW - cleared), progress)
    if words.flag("refused"):
        draft.memory = draft.memory.put(Writes(problem="it is full"))
    if words.flag("unanswered"):
        draft.memory = draft.memory.put(UnansweredWrite(draft.cluster.revision("config")))
    if words.flag("tried"):
        draft.memory = draft.memory.put(ConfigWrite({}, draft.cluster.revision("config"), NOW - 3))
    if draft.cluster is None:
        draft.memory = draft.memory._replace(settings=draft.memory.settings._replace(pair=record))
        return
    config = {"pair": pair_setting.to_mapping(record)}
    if not record.is_primary or step is Step.FENCING:
        config["standby_cluster"] = following.leader_section(record)
    if words.flag("backups"):
        config["postgresql"] = {"backup_repository": "/backups"}
    read = settings_document.read(config)[0]
    changed = draft.cluster.settings._replace(pair=record, standby_cluster=read.standby_cluster, postgresql=read.postgresql)
    if words.flag("pooler"):
        changed = changed._replace(proxy=Proxy(pooler=True))
    draft.cluster = draft.cluster._replace(config=config, settings=changed)


def heard(draft, words):
    term = _term(words)
    work_mem = words.value("work_mem")
    report = Report("p", "dr", "dr1", term, True, "dr1", MEMBERS, is_fenced=words.flag("fenced"))
    report = report._replace(kept_from=words.lsn("keeps") or 0)
    if work_mem:
        report = report._replace(settings={"pause": True, "postgresql": {"parameters": {"work_mem": work_mem}}})
    if name := words.value("from"):
        report = report._replace(member=name)
    report = report._replace(reads_dcs=not words.flag("no-dcs"), accepts_writes=words.flag("writable"))
    report = report._replace(dcs_refuses_writes=words.flag("refused"))
    heard_at = NOW - (words.number("ago") or 0)
    answers = {**draft.contact.answers, report.member: (heard_at, report)}
    highest_at = NOW - (words.number("since") or 0)
    draft.contact = Contact("p", report, heard_at, highest=term, highest_at=highest_at, answers=answers)


READERS = {"pair": pair, "heard": heard}


def word(effect):
    """The settings that a paired cluster writes."""
    if not isinstance(effect, effects.WriteConfig) or "pair" not in effect.document:
        return None
    written = settings_document.read(effect.document)[0]
    term = written.pair.term
    remote = written.standby_cluster
    words = (
        f"WriteConfig term {term.number} {written.pair.step}",
        f"after {term.lsn:#x}" if term.lsn else "",
        f"declined: {term.declined}" if term.declined else "",
        f"following {remote.host}" if remote else "following nobody",
        "by its slot" if remote and remote.primary_slot_name else "",
        "and the repository" if remote and remote.restore_command else "",
        f"with {written.postgresql['parameters']}" if "parameters" in written.postgresql else "",
        "paused" if written.pause else "",
    )
    return " ".join(filter(None, words))


def verbs(job, phase):
    return None
