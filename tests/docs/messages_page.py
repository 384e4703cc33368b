"""Every kind of event and finding with examples, as the real code words them.

`docs/reference/messages.md` has one line for each. `messages.txt` has the whole texts, for the review of a change.
"""

from collections.abc import Iterator

from pgctl.cli.commands.inspect import doctor
from pgctl.cli.doctor import checks as doctor_checks
from pgctl.cli.output.messages import wrap_line
from pgctl.model.event_history import event_text, leader_change
from pgctl.model.event_history.events import BY_AGENT_EXIT, Event, EventHistory, LostWal, WriteDowntime
from pgctl.verdict import checks, judge
from pgctl.verdict.finding import Finding
from tests.docs.finding_examples import EXAMPLES
from tests.docs.rule_pages import GENERATED

_WIDTH = 100
_ALICE = "alice@db1 (from 192.0.2.1)"
_TARGET = "2030-01-31T09:00:00+00:00"


def event(what, member="db1", **fields) -> Event:
    return Event("2030-01-31T09:30:00+00:00", what, member, **fields)


def new_leader(what, **fields) -> Event:
    return event(what, "db2", **{"source": "db1", "target": "db2", "timeline": 4, **fields})


def stops(what, *rules) -> list[Event]:
    """An event for each rule, with the details that some of them record."""
    details = {
        "lead.15": "/dev/watchdog does not exist",
        "lead.25": "its disk does not complete writes",
        "lead.55": "to PostgreSQL 17",
    }
    return [event(what, rule=rule, why=details.get(rule, "")) for rule in rules]


_PAUSE = WriteDowntime(0.7, 0.7)
EVENTS = (
    event("bootstrap", timeline=1),
    event("recorded", target="db1", timeline=3),
    new_leader("switchover", refused=_PAUSE, by=_ALICE),
    new_leader("switchover", refused=_PAUSE, by=BY_AGENT_EXIT),
    new_leader("failover", cause=leader_change.lost_host_cause("db1"), refused=WriteDowntime(7.8, 8.0), synchronous=True),
    new_leader("failover", cause="db1's server had crashed", refused=WriteDowntime(15, None)),
    new_leader("failover", refused=WriteDowntime(8.2, 9.1), lost=LostWal(17802, 3)),
    new_leader("failover", refused=WriteDowntime(40, 41), lost=LostWal(120, 0), by=_ALICE),
    new_leader("failover", refused=_PAUSE, restored_to=_TARGET, by=_ALICE),
    event("promotion", target="db1", timeline=4, refused=WriteDowntime(12, 13)),
    event("promotion", target="db1", timeline=4, refused=WriteDowntime(12, 13), after_shutdown=True),
    new_leader("promotion", rule="race.35", refused=WriteDowntime(12, 13)),
    new_leader("promotion", noticed=True),
    new_leader("lead"),
    event("lead", target="db1", rule="lead.10"),
    event("lead", target="db1", rule="backup.10"),
    event("demotion", rule="lead.70", poolers="192.0.2.1:6432 paused", by=_ALICE),
    event("demotion", rule="lead.70", disconnected="the logical consumer of the slot feed"),
    *stops(
        "demotion",
        "lead.20",
        "cut.20",
        "lead.07",
        "lead.15",
        "lead.25",
        "follow.10",
        "alien.05",
        "race.15",
        "race.16",
        "race.17",
    ),
    *stops("demotion", "lead.55", "upgrade.07", "upgrade.10", "lead.05", "job.52"),
    event(
        "cancelled",
        request="restart",
        scheduled_at="2030-02-03T03:00:00+00:00",
        by=_ALICE,
        ended_by="bob@db2 (from 192.0.2.2)",
    ),
    event(
        "replaced",
        request="switchover",
        target="db2",
        scheduled_at="2030-02-03T03:00:00+00:00",
        by=_ALICE,
        ended_by="root@db3 (from 192.0.2.3)",
    ),
    event(
        "dropped", request="restart", scheduled_at="2030-02-03T03:00:00+00:00", by=_ALICE, why="the restart of db2 failed"
    ),
    event("unfulfilled", target="db2", rule="lead.60", why="no candidate is eligible: db2 is unreachable", by=_ALICE),
    event(
        "unfulfilled",
        target="db2",
        rule="lame.90",
        why="db2 did not get the last of the WAL from db1 in time, so db1 stays the primary",
    ),
    event("timeline", timeline=4, why="as the remote primary has moved to it"),
    event("start", rule="lame.90", crashed=True, refused=WriteDowntime(0.4, 0.7)),
    event("start", rule="cut.45"),
    *(event("start", "db3", rule=rule) for rule in ("cut.16", "down.70", "down.55", "down.67", "cut.50", "restored.70")),
    event("start", "db3", failed="the port 5432 is in use  hint: Stop the program that uses it."),
    *stops("stop", "lead.28", "lead.29", "lead.30", "follow.15", "lame.03", "shutdown"),
    event("demotion", rule="fence", noticed=True),
    event("stop", noticed=True),
    event("crash", why='PANIC: could not fsync file "base/5/16384": Input/output error'),
    event("crash", rule="boot", why="its host was booted at 2030-01-31 09:29:40 UTC", noticed=True),
    event("slot", why="barman"),
    event("restart", refused=_PAUSE, by=_ALICE),
    event("restart", "db3", rule="follow.70"),
    event("restart", rule="cut.45"),
    event("clone", "db3", source="db1"),
    event("rewind", source="db2", lost=LostWal(17802, 3)),
    event("reinitialize", "db3", source="db1", rule="follow.20", by=_ALICE),
    event("reinitialize", "db3", rule="follow.50", why="it waits for WAL that neither the leader nor an archive has"),
    event("reinitialize", "db3", rule="upgrade.70"),
    event("recover", "db3", rule="restored.30", why=f"to {_TARGET}", by=_ALICE),
    new_leader("upgrade", why="to PostgreSQL 17", refused=_PAUSE, by=_ALICE),
    event("pause", "", by=_ALICE),
    event("resume", "", by=_ALICE),
    event("drain", "", target="db3", by=_ALICE),
    event("undrain", "", target="db3", by=_ALICE),
    event("settings", "", why="postgresql.parameters.max_connections 100 -> 200", by=_ALICE),
    event("agent", "db3", failed="could not listen on 192.0.2.3:8008: Address already in use"),
    event("agent", "db3"),
    event("joined", "db3"),
    event("gone", "db3"),
)

_INTRODUCTION = """\
# Events and findings

The words may change between releases, so programs should use the fields `what` of an event and `check` of a finding.

## Events

`pgctl history --events` and the status page show about the last 200 events. In JSON,
an event has the time `at`, its kind `what`, and the `member` that reports it. Where they apply and are known, it also
has `from`, `to`, `timeline`, `by` (who requested it), `why`, `failed`, `lost_bytes`, `lost_transactions`, and the write
downtime `refused_s`, which may be a range. Repetitions fold into one event, with their number `times` and the
first one's time `since`.

| kind | example |
|---|---|"""
_FINDINGS = """
## Findings

`pgctl doctor` prints each finding with its evidence, its risk, and what to do. With `-f tsv` it also prints the name of
the check, which [`accepted_findings`](monitoring.md#accepted-findings) takes. Only `doctor` makes the checks that have no
[impact](monitoring.md#findings).

| check | impact | example |
|---|---|---|"""


def page() -> str:
    """Returns the page, with the first example of each kind of event and of each check."""
    first_of_kind = {each.what: each for each in reversed(EVENTS)}
    kinds = dict.fromkeys(each.what for each in EVENTS)
    lines = [GENERATED, "", _INTRODUCTION]
    lines += [f"| `{kind}` | {_briefly(first_of_kind[kind])} |" for kind in kinds]
    lines.append(_FINDINGS)
    for check in check_ids():
        example = doctor.describe_finding(next(findings(check)))[0]
        lines.append(f'| <a id="{check}"></a>`{check}` | {_impact(check)} | {example} |')
    return "\n".join([*lines, ""])


def _briefly(example: Event) -> str:
    """Returns the first sentence of an event. The others tell its downtime, its loss and its requester."""
    return event_text.describe(EventHistory(), example).partition(". ")[0].removesuffix(".") + "."


def whole_texts() -> str:
    """Returns every example in full, as `history --events` and `doctor` print it."""
    lines = [GENERATED, "", *(f"{each.what}: {event_text.describe(EventHistory(), each)}" for each in EVENTS)]
    for check in check_ids():
        printed = (line for each in findings(check) for line in doctor.describe_finding(each) if line)
        lines += ["", f"[{check}]", *(wrap_line(line, _WIDTH) for line in printed)]
    return "\n".join([*lines, ""])


def _impact(check_id: str) -> str:
    of_verdict = checks.with_added_checks(check for each in judge.extensions() for check in each.checks)
    impacts = {check.impact for check in of_verdict if check.id == check_id}
    return " or ".join(impact for impact in checks.Impact if impact in impacts)


def check_ids() -> list[str]:
    return list(dict.fromkeys(check.id for check in doctor_checks.all_checks()))


def findings(check_id: str) -> Iterator[Finding]:
    """Yields the first finding of that check in each of its examples."""
    rows = [check for check in doctor_checks.all_checks() if check.id == check_id]
    for reading in EXAMPLES.get(check_id, ()):
        yield from checks.run(rows, reading)[:1]
