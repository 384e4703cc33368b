"""The verdict quotes what PostgreSQL said, reports what has failed in a trial, and lists no consequence as a fault."""

import shlex
from dataclasses import replace

import pytest

from pgctl.model.event_history.events import Event
from pgctl.model.failover import failover_checks
from pgctl.model.server import error_messages
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import Failure
from pgctl.verdict import alerts, judge
from pgctl.verdict.judge import Level
from tests.unit.agent import site
from tests.unit.verdict.causes import REFUSED, THEN, findings, ids
from tests.unit.verdict.readings import NOW, healthy, read

SINCE = f"since {NOW:%H:%M:%S} UTC"


def test_a_standby_that_does_not_stream_is_shown_with_the_servers_message():
    cluster = site.changed(healthy(), "c", replication_state=None)
    (finding,) = findings(cluster, c={"quotes": [REFUSED]})
    assert finding.summary == (
        "error: c does not stream",
        f"  {SINCE}, 31 times: FATAL: no sender",
        "  HINT: Raise it.",
        "  do: fix the cause that the message names. c keeps trying by itself",
    )
    assert "31 times: FATAL: no sender" in alerts.sample_alert("a", read(cluster, own={"c": {"quotes": [REFUSED]}})).text


@pytest.mark.parametrize("changes", [{"replication_state": None}, {"state": "start failed"}, {"state": "starting"}])
def test_reinit_is_not_advised_without_evidence(changes):
    (finding,) = findings(site.changed(healthy(), "c", **changes))
    assert "reinit" not in finding.remedy


def test_a_failed_clone_is_quoted_once_and_its_hint_is_the_fix():
    failure = "pg_basebackup failed:  could not open lost+found  hint: Remove it."
    quote = error_messages.ErrorMessage(
        "job", "pg_basebackup failed: could not open lost+found", "", "Remove it.", THEN, THEN, 4
    )
    cluster = site.changed(healthy(), "c", state="stopped", problems=(failure,))
    (finding,) = findings(cluster, c={"quotes": [quote._asdict()]})
    assert (finding.problem, finding.remedy) == ("c is stopped", "Remove it.")
    assert finding.cause == f"{SINCE}, 4 times: pg_basebackup failed: could not open lost+found"


def test_the_message_of_an_earlier_trouble_is_not_quoted_beside_a_new_one():
    panic = {"subject": "crash", "message": "PANIC: wrong magic", "first": THEN + 20, "last": THEN + 20}
    (finding,) = findings(site.changed(healthy(), "c", state="start failed"), c={"quotes": [REFUSED, panic]})
    assert finding.cause.endswith("PANIC: wrong magic") and len(finding.cause_lines) == 1


def test_a_quote_of_any_content_stays_one_line_each():
    odd = {"subject": "server", "message": "FATAL: a\nerror: b", "first": 1e300, "last": 1e300, "times": "x", "detail": 7}
    (finding,) = findings(site.changed(healthy(), "c", replication_state=None), c={"quotes": [odd, 5]})
    assert len(finding.cause_lines) == 1


def test_standbys_that_wait_for_a_starting_primary_are_no_fault():
    cluster = site.changed(healthy(), "a", state="starting")
    for name in "bc":
        cluster = site.changed(cluster, name, replication_state=None)
    reading = read(cluster)
    answers = tuple(replace(each, state="starting", primary=False) if each.primary else each for each in reading.answers)
    assert ids(judge.judge(replace(reading, answers=answers)).problems) == ["leader a"]


def test_that_no_member_could_take_over_follows_from_a_broken_standby():
    cluster = site.changed(site.cluster("a", "b", leader="a"), "b", state="start failed")
    verdict = judge.judge(read(cluster, lost="b"))
    assert "successor" not in ids(verdict.needs_person) and not verdict.failover.candidates


@pytest.mark.parametrize(("times", "expected"), [(2, []), (3, ["crash a"])])
def test_a_server_that_keeps_crashing_is_reported_while_it_runs(times, expected):
    assert ids(findings(a={"quotes": [{**REFUSED, "subject": "crash", "times": times}]})) == expected


# --- trials -----------------------------------------------------------------------------------------------------------

LOCALE = {"trial": "database", "target": "shop", "message": "FATAL: database locale is incompatible", "sqlstate": "22023"}


def dangers(**own):
    reading = read(healthy(), own=own)
    return failover_checks.hazard_warnings(reading.cluster, FailoverRequest("a", "b"), reading.statuses)


def test_an_error_that_the_primary_does_not_have_is_a_hazard():
    own = {"a": {"failed_trials": []}, "b": {"failed_trials": [LOCALE]}}
    (finding,) = findings(**own)
    assert (finding.problem, finding.severity) == ('the database "shop" cannot be used on b', "warning")
    assert dangers(**own) == (f"b cannot use a database that the primary can (shop: {LOCALE['message']})",)


def test_an_error_that_the_primary_has_too_is_one_finding_and_no_hazard():
    own = {name: {"failed_trials": [LOCALE]} for name in "abc"}
    (finding,) = findings(**own)
    assert (finding.problem, finding.severity) == ('the database "shop" cannot be used on a, b, c', "error")
    assert dangers(**own) == ()


def test_a_primary_that_has_tried_nothing_is_not_taken_to_lack_the_error():
    assert dangers(b={"failed_trials": [LOCALE]}) == ()
    assert ids(findings(b={"failed_trials": [LOCALE]})) == ["database b"]


def logins(names, **fields):
    failure = {"trial": "replication-login", "role": "replicator", "message": "FATAL: no", "sqlstate": "28P01", **fields}
    return {name: {"failed_trials": [{**failure, "target": other} for other in names if other != name]} for name in names}


def test_an_expired_password_is_one_finding_with_the_command_that_cures_it():
    (finding,) = findings(**logins("abc", expired=True))
    assert finding.problem.startswith("the password of replicator has expired, so a, b, c cannot open a replication")
    assert shlex.split(finding.remedy)[-1] == 'ALTER ROLE "replicator" VALID UNTIL $$infinity$$'
    assert dangers(**logins("abc", expired=True))[0].startswith("b accepts no replication connection")


def test_a_login_to_a_member_that_is_down_is_no_fault_of_its_own():
    own = {"a": logins("ac", sqlstate="")["a"]}
    assert ids(judge.judge(read(healthy(), own=own, lost="c")).needs_person) == ["agent c"]


def test_logins_that_fail_for_a_limit_follow_from_it():
    limit = {"parameter": "max_wal_senders", "used": 10, "most": 10}
    (finding,) = findings(a={"limits": [limit]}, b=logins("ab", sqlstate="53300")["b"])
    assert finding.problem == "a uses 10 of its 10 max_wal_senders"


# --- what else is unsound ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        ({"limits": [{"parameter": "max_wal_senders", "used": 8, "most": 10}]}, []),
        ({"limits": [{"parameter": "max_wal_senders", "used": 9, "most": 10}]}, ["limit b"]),
        ({"limits": [{"parameter": "max_replication_slots", "used": 10, "most": 10}]}, ["limit b"]),
        ({"limits": [{"parameter": "max_slot_wal_keep_size", "used": 70, "most": 100, "holder": "c"}]}, []),
        ({"limits": [{"parameter": "max_slot_wal_keep_size", "used": 90, "most": 100, "holder": "c"}]}, ["limit b"]),
        ({"volumes": [{"place": "log", "path": "/var/log", "free": 10, "total": 100}]}, []),
        ({"volumes": [{"place": "tablespace", "path": "/fast", "free": 1, "total": 100}]}, ["disk b"]),
        ({"volumes": [{"place": "data", "free": 90, "total": 100, "free_inodes": 0, "inodes": 99}]}, ["disk b"]),
        ({"obstacles": [{"path": "/data/x", "stops_clone": True}]}, ["data-file b"]),
        ({"obstacles": [{"path": "/data/x"}], "can_rewind": True}, ["data-file b"]),
        ({"obstacles": [{"path": "/data/x"}]}, []),
    ],
)
def test_limits_volumes_and_files(own, expected):
    assert ids(findings(b=own)) == expected


PAGE = {"path": "base/5/16385", "block": 3}
DAMAGED = {"damaged_pages": [PAGE], "checksum_failures": [{"database": "shop", "failures": 2}]}


def test_a_sound_copy_is_named_only_where_the_page_was_verified():
    (finding,) = findings(a=DAMAGED, c={"sound_pages": [PAGE]})
    assert finding.problem == "pages of a fail their checksum, and c has a sound copy"
    assert finding.remedy.startswith("`pgctl switchover prod --candidate c`")
    (finding,) = findings(b=DAMAGED)
    assert finding.problem.endswith("no sound copy is known") and "reinit" not in finding.remedy


def test_a_change_by_hand_comes_with_the_command_that_keeps_it():
    edit = {"path": "/data/postgresql.conf", "added": ["work_mem = 8MB"], "key": "parameters", "values": ["work_mem=8MB"]}
    assert "`pgctl edit-config prod -p work_mem=8MB`" in findings(a={"edits": [edit]})[0].remedy
    assert "configuration file on a" in findings(a={"edits": [{**edit, "is_local": True}]})[0].remedy


@pytest.mark.parametrize(("holders", "level"), [("a", Level.HEALTHY), ("ac", Level.DEGRADED)])
def test_only_one_host_may_hold_the_virtual_address(holders, level):
    proxy = Proxy({name: f"192.0.2.{place}" for place, name in enumerate("abc", 1)}, "192.0.2.50")
    own = {name: {"holds_address": True} for name in holders}
    assert judge.judge(read(healthy(settings=Settings(proxy=proxy)), own=own)).level is level


def test_databases_without_a_result_stop_a_switchover_unless_they_only_keep_the_agent_out():
    assert dangers(b={"failed_trials": [], "untried_databases": 250}) == ("b has not tried 250 of its databases yet",)
    assert dangers(a={"failed_trials": []}, b={"failed_trials": [{**LOCALE, "trial": "untried"}]}) == ()


def test_a_member_that_waits_for_a_choice_is_not_said_to_keep_trying():
    problem = Failure("it keeps its data", hint="Choose a copy.").line
    cluster = site.changed(healthy(), "c", replication_state=None, problems=(problem,))
    (finding,) = findings(cluster, c={"quotes": [REFUSED]})
    assert (finding.problem, finding.remedy) == ("c does not stream: it keeps its data", "Choose a copy.")


def test_a_server_that_was_stopped_on_request_is_not_shown_with_its_last_errors():
    stop = Event("2030-01-01T00:00:00.000+00:00", "stop", "c", by="alice")
    cluster = site.changed(healthy(), "c", state="stopped", recent_events=(stop,))
    (finding,) = findings(cluster, c={"quotes": [REFUSED]})
    assert (finding.problem, finding.cause) == ("c is stopped, as requested by alice", "")
