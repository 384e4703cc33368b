"""The rehearsal (tests/hosts/test_rehearsal.py) can read every command that the manual has for a host."""

import pytest

from tests.rehearsal import pages, quiet

PAGE = """\
<!-- rehearse: move gap=3 alerts=failover,degraded? -->

```console
db1# pgctl reload           # on db2 and db3 too
db2# pgctl status           # until "healthy"
stale
db1# pgctl list
...
$ psql
its own
```

<!-- not rehearsed: needs Kubernetes -->

```console
db1# kubectl apply
```
"""


def written(tmp_path, text):
    (page := tmp_path / "page.md").write_text(text)
    return page


@pytest.mark.parametrize("page", pages.pages(), ids=lambda page: page.name)
def test_each_command_for_a_host_is_marked(page) -> None:
    pages.read(page)


def test_marks_and_comments_are_read(tmp_path) -> None:
    (section,) = pages.read(written(tmp_path, PAGE))
    assert (section.name, section.gap, section.alerts) == ("move", 3, ("failover", "degraded?"))
    assert [(each.hosts, each.text, each.until) for each in section.commands] == [
        (("db1", "db2", "db3"), "pgctl reload", ""),
        (("db2",), "pgctl status", "healthy"),
        (("db1",), "pgctl list", ""),
    ]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("```console\ndb1# pgctl list\n```", "page.md:2: this command needs"),
        ("<!-- rehearse: a -->\n    db1# pgctl list", "page.md:2: this command needs"),
        ("<!-- rehearse: a gap=soon -->", "page.md:1: this is no mark"),
        ("<!-- rehearse: a -->\n```console\ndb4# pgctl list\n```", "no host db4"),
        ("<!-- rehearse: a -->", "a has no command"),
    ],
)
def test_what_could_not_be_played_is_refused(tmp_path, text, words) -> None:
    with pytest.raises(ValueError, match=words):
        pages.read(written(tmp_path, text))


def test_recording_replaces_only_whole_output(tmp_path) -> None:
    page = written(tmp_path, PAGE)
    (section,) = pages.read(page)
    for command in section.commands:
        command.printed = "first\n\nsecond"
    pages.record(page, [section])
    assert page.read_text() == PAGE.replace("stale", "first\n\nsecond")


def test_recording_leaves_out_the_line_that_the_mark_omits(tmp_path) -> None:
    text = PAGE.replace("gap=3", "gap=3 omits=Backups")
    page = written(tmp_path, text)
    (section,) = pages.read(page)
    section.commands[1].printed = "Failover: ready\nBackups:  restorable from\n    yesterday\netcd:     3 of 3"
    pages.record(page, [section])
    assert page.read_text() == text.replace("stale", "Failover: ready\netcd:     3 of 3")


@pytest.mark.parametrize("fields", [{"failed": "no"}, {"crashed": True}, {"what": "failover"}, {"lost_bytes": 0}])
def test_a_failure_or_a_loss_is_not_quiet_unless_it_was_known_before(fields) -> None:
    routine = {"at": "2030", "what": "start"}
    assert not quiet.alarms([], [routine], []) and not quiet.alarms([routine | fields], [routine | fields], [])
    assert quiet.alarms([routine], [routine | fields], [])


def test_an_alert_may_warn_of_routine_work_but_not_call_it_an_error() -> None:
    alerts = [{"event": "degraded", "message": f"prod\n{word}: db2"} for word in ("warning", "error")]
    assert quiet.alarms([], [], alerts) == ["prod\nerror: db2"]
