"""`pgctl status` names the data that are kept aside."""

from pgctl.verdict.judge import Level, judge
from tests.docs.finding_examples import on


def test_each_copy_has_its_size_and_the_command_that_removes_it():
    copies = [{"paths": ["/pg/data.diverged-1", "/my space.diverged-1"], "size": 3 << 30}, {"paths": ["/pg/data.failed"]}]
    verdict = judge(on("db3", kept_data=copies))
    first, second = dict(verdict.lines)["Old data"].split("; ")
    assert first.startswith("db3 keeps 3 GB") and "`rm -r /pg/data.diverged-1 '/my space.diverged-1'`" in first
    assert "unknown size" in second and verdict.level is Level.HEALTHY


def test_there_is_no_line_without_a_copy():
    assert "Old data" not in dict(judge(on("db3", kept_data=[{"paths": "/"}, 3])).lines)
