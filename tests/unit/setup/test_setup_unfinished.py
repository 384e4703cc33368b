"""A command that has stopped halfway shows in the host's files, and from there in `status` and `doctor`."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from pgctl.backup import origin
from pgctl.cli.context import GlobalOptions
from pgctl.cli.doctor import checks
from pgctl.config import privileges, units
from pgctl.config.units import Unit
from pgctl.setup import unfinished
from pgctl.setup.agent.unfinished_commands import UnfinishedCommands
from pgctl.setup.certificates import admission
from pgctl.setup.cli import unfinished_here
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.planning import plan
from pgctl.setup.rotation import authority, passwords, succession
from pgctl.setup.system import host
from pgctl.verdict import judge
from pgctl.verdict.reading import LocalAgent
from tests.unit.setup.first_host import FirstHost
from tests.unit.verdict import readings


@pytest.fixture
def first(tmp_path):
    return FirstHost(tmp_path)


def commands(first, has_data=True):
    return list(unfinished.read_commands(first.layout, has_data=has_data))


def test_a_rotation_shows_at_once_and_degrades_the_cluster_when_it_lasts(first):
    services = Mock(**{"own.read.return_value": first.own})
    collector = UnfinishedCommands(services)

    def verdict_at(now):
        services.clock.now.return_value = now
        collector.run_for_request()
        ages = services.published_state.collected.put.call_args.args[1].fields.unfinished_commands
        return judge.judge(readings.read(readings.healthy(), own={name: {"unfinished_commands": ages} for name in "ab"}))

    sound = verdict_at(0)
    admission.change_file(first.layout, lambda text: passwords.with_new(text, {"role postgres": "new"}))
    begun = verdict_at(1000)
    assert begun.level == "healthy" and "pgctl rotate passwords" in dict(begun.lines)["Unfinished"]
    (finding,) = verdict_at(1300).needs_person
    assert finding.problem == "the rotation of the passwords is unfinished on a and b"
    admission.change_file(first.layout, passwords.without_previous)
    for quiet in (sound, verdict_at(1301)):
        assert quiet.level == "healthy" and "Unfinished" not in dict(quiet.lines)


def test_the_collector_also_runs_on_a_host_that_has_joined(first):
    services = Mock(**{"own.read.return_value": first.own._replace(bootstrap=None)})
    assert UnfinishedCommands(services).condition(Mock(last_read=None))


def test_a_rotation_of_the_ca_is_unfinished_until_etcd_has_restarted(first):
    layout = first.layout
    now = first.clock.wall()
    Path(layout.etcd).touch()
    key = succession.new_key_file(*succession.new_ca(now), *map(host.text_of, (layout.ca_certificate, layout.ca_key)), now)
    authority.take(layout, "db1", key, None, now)
    assert commands(first) == ["rotate ca"]
    authority.drop_previous(layout)
    assert commands(first) == ["rotate ca"]
    Path(layout.etcd_changed).unlink()
    assert commands(first) == []


def test_a_rebuild_of_etcd_is_unfinished_while_each_start_would_repeat_it(first):
    text = host.text_of(first.layout.configuration)
    once, _, _, ordinary, *_ = plan.reset_votes(text, "name: db1\n", "192.0.2.1:2379", first.layout, plan.START_ETCD)
    for step, expected in ((once, ["reset-votes"]), (ordinary, [])):
        host.Worker(first.layout).run([step])
        assert commands(first) == expected


def test_a_restore_may_take_any_time_until_the_data_are_back(first):
    admission.change_file(first.layout, lambda text: yaml_edit.put(text, ("bootstrap", "method"), origin.BOOTSTRAP_METHOD))
    assert (commands(first, has_data=False), commands(first)) == ([], ["setup --from-backup"])


def test_a_join_is_unfinished_until_its_last_unit_is_enabled(first, monkeypatch):
    def read(*enabled, config_file=first.layout.configuration):
        monkeypatch.setattr(units, "read", lambda name: Unit(name, is_enabled=name in enabled))
        return unfinished_here.read(Mock(options=GlobalOptions(config_file=config_file)))

    monkeypatch.setattr(unfinished_here, "LAYOUT", first.layout)
    monkeypatch.setattr(privileges, "acting_for", nullcontext)
    assert (read("pgctl-etcd"), read("pgctl-etcd", "pgctl-agent"), read(config_file="other.yaml")) == (("join",), (), ())
    admission.change_file(first.layout, lambda text: configuration.witness_file(text, "db1"))
    assert (read(), read("pgctl-etcd")) == (("join",), ())
    Path(first.layout.configuration).unlink()
    assert read(config_file=None) == ("join",)
    Path(first.layout.request).unlink()
    assert read(config_file=None) == ()


@pytest.mark.parametrize(("name", "is_reported"), [("d", True), ("b", False)])
def test_doctor_reports_the_join_unless_the_agent_runs_in_another_way(name, is_reported):
    reading = readings.read(readings.healthy(), host=LocalAgent("pgctl.yaml", "prod", name), unfinished_here=("join",))
    assert any(finding.check == "unfinished" for finding in checks.findings(reading)) is is_reported
