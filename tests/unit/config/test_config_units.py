"""The units of Patroni as people and packages write them, and the file that agent and command line find through them."""

from pathlib import Path

import pytest

from pgctl.config import load, local, units
from pgctl.primitives.errors import ConfigError

DROP_IN = (Path(__file__).parents[3] / "systemd/pgctl.conf").read_text()
ETC = "etc/systemd/system"


def write(root, files):
    """A Path as the content makes a link."""
    for name, content in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.symlink_to(content) if isinstance(content, Path) else path.write_text(content)
    return str(root)


def service(*lines):
    return "\n".join(("[Unit]", "Description=a", "[Service]", *lines, "[Install]", "WantedBy=multi-user.target", ""))


DEBIAN = {
    "lib/systemd/system/patroni.service": service("ExecStart=/usr/bin/patroni /etc/patroni/config.yml"),
    "lib/systemd/system/patroni@.service": service("ExecStart=/usr/bin/patroni /etc/patroni/%i.yml"),
    f"{ETC}/multi-user.target.wants/patroni.service": Path("/lib/systemd/system/patroni.service"),
    "etc/patroni/15-main.yml": "",
    "etc/patroni/dcs.yml": "",
}


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize(
    ("lines", "file"),
    [
        (["ExecStart=/usr/local/bin/patroni /etc/patroni/patroni.yml"], "/etc/patroni/patroni.yml"),
        (["ExecStart = -/usr/bin/python3 /opt/patroni/bin/patroni \\\r", "# why", '  "/etc/a b.yml"\r'], "/etc/a b.yml"),
        (["Environment=A=1 FILE=/etc/p.yml", "ExecStart=/usr/bin/patroni ${FILE}"], "/etc/p.yml"),
        (["Environment=FILE=/no", "EnvironmentFile=-/etc/env", "ExecStart=/usr/bin/env patroni $FILE"], "/etc/in file"),
        (["WorkingDirectory=/pg", "ExecStart=patroni %p.yml"], "/pg/patroni.yml"),
        (["ExecStart=patroni /first", "ExecStart=", "ExecStart=patroni /second"], "/second"),
        (["#ExecStart=patroni /comment", "ExecStart=/usr/bin/patroni"], None),
    ],
)
def test_the_file_is_the_one_that_the_unit_gives_to_patroni(tmp_path, lines, file, is_moved):
    files = {f"{ETC}/patroni.service": service(*lines), "etc/env": '# FILE=/no\nFILE = "/etc/in file"\n'}
    root = write(tmp_path, files | ({f"{ETC}/patroni.service.d/pgctl.conf": DROP_IN} if is_moved else {}))
    unit = units.read("patroni.service", root)
    assert unit.runs_agent is is_moved
    assert units.patroni_config_file(unit, units.variables(unit, root)) == file


@pytest.mark.parametrize(
    "content", [service("ExecStart=/bin/sh -c 'exec patroni /etc/p.yml'"), service("ExecStart=/opt/run"), Path("/dev/null")]
)
def test_a_unit_that_hides_its_file_is_an_error_and_no_guess(tmp_path, content):
    root = write(tmp_path, {f"{ETC}/patroni.service": content, f"{ETC}/patroni.service.d/pgctl.conf": DROP_IN})
    with pytest.raises(ConfigError, match="does not show which configuration"):
        units.patroni_config_file(units.read("patroni", root), {})
    assert units.patroni_units_by_file(root) == {}


def test_a_unit_that_its_own_user_cannot_read_is_found_before_the_move(tmp_path):
    unit = units.read("patroni", write(tmp_path, {f"{ETC}/patroni.service": service("User=daemon")}))
    (tmp_path / ETC / "patroni.service").chmod(0o644)
    units.check_readable(unit)
    (tmp_path / ETC / "patroni.service").chmod(0o640)
    with pytest.raises(ConfigError, match="the user daemon cannot read"):
        units.check_readable(unit)


def test_an_instance_gets_the_drop_ins_of_its_template_in_the_order_of_their_names(tmp_path):
    drop_ins = {
        f"{ETC}/patroni@.service.d/pgctl.conf": DROP_IN,
        f"{ETC}/patroni@15-main.service.d/override.conf": "[Service]\nExecStart=\nExecStart=patroni /own.yml\nRestart=no\n",
        f"{ETC}/patroni@15-main.service.d/removed.conf": Path("/nonexistent"),
    }
    unit = units.read("patroni@15-main", write(tmp_path, DEBIAN | drop_ins))
    assert (unit.runs_agent, unit.value("Restart"), units.patroni_config_file(unit, {})) == (True, "always", "/own.yml")


def test_only_units_with_a_file_count_and_those_in_use_hide_the_others(tmp_path):
    def names():
        return [unit.name for unit in units.patroni_units_by_file(str(tmp_path)).values()]

    write(tmp_path, DEBIAN | {"etc/patroni/14-old.yml": ""})
    assert names() == ["patroni@14-old", "patroni@15-main"]
    write(tmp_path, {"run/systemd/units/invocation:patroni@15-main.service": Path("1234")})
    assert names() == ["patroni@15-main"]


def test_a_copy_of_the_drop_in_may_name_the_file_of_any_unit(tmp_path):
    files = {f"{ETC}/ha.service": service("ExecStart=/opt/run"), "etc/p.yml": ""}
    root = write(tmp_path, files | {f"{ETC}/ha.service.d/pgctl.conf": DROP_IN.replace("--instead-of %n", "/etc/p.yml")})
    assert list(units.patroni_units_by_file(root)) == [f"{root}/etc/p.yml"]


@pytest.mark.parametrize(
    ("program", "has_copy", "scope"), [("pgctl-agent", True, "unit"), ("patroni", True, "copy"), ("patroni", False, "unit")]
)
def test_the_command_line_takes_the_file_and_variables_of_the_unit_that_runs_the_agent(
    tmp_path, monkeypatch, program, has_copy, scope
):
    write(tmp_path, {"unit.yml": "name: a"} | ({"copy.yml": "scope: copy"} if has_copy else {}))
    unit = units.Unit("patroni", (("ExecStart", program),))
    monkeypatch.setattr(load, "CTL_DEFAULTS", (f"{tmp_path}/copy.yml",))
    monkeypatch.setattr(load, "patroni_units", lambda: {f"{tmp_path}/unit.yml": (unit, {"PATRONI_SCOPE": "unit"})})
    assert load.load_ctl(environment={}).scope == scope
    assert load.load_ctl(environment={"PATRONI_SCOPE": "typed"}).scope == "typed"


def test_the_fence_keeps_its_files_out_of_the_runtime_directory_of_debians_unit():
    environment = {"RUNTIME_DIRECTORY": "/run/postgresql/15-main.pg_stat_tmp:/run/pgctl"}
    assert local.run_dir("", "/data", environment).startswith("/run/pgctl/")


@pytest.mark.parametrize(
    "lines",
    [
        ["Type=simple", "ExecReload=/bin/kill -s HUP $MAINPID", "KillMode=process", "TimeoutSec=30", "Restart=no"],
        ["Type=notify", "NotifyAccess=all", "ExecReload=/bin/kill -s HUP $MAINPID", "Restart=on-failure"],
        ["Type=notify-reload", "KillMode=mixed", "KillSignal=SIGQUIT"],
    ],
)
def test_the_drop_in_sets_what_the_agent_depends_on_whatever_the_unit_had(tmp_path, lines):
    files = {f"{ETC}/patroni.service": service("ExecStart=/bin/patroni /etc/patroni.yml", *lines)}
    unit = units.read("patroni", write(tmp_path, files | {f"{ETC}/patroni.service.d/pgctl.conf": DROP_IN}))
    assert [unit.value(need.setting) for need in units.NEEDS] == [need.value for need in units.NEEDS]
    assert (unit.values("ExecReload"), unit.value("KillSignal")) == (["/bin/kill -HUP $MAINPID"], "SIGTERM")


def test_the_agents_own_unit_meets_its_needs(tmp_path):
    text = (Path(__file__).parents[3] / "systemd/pgctl-agent.service").read_text()
    assert not units.unmet_needs(units.read("pgctl-agent", write(tmp_path, {f"{ETC}/pgctl-agent.service": text})))


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize(("name", "unmet"), [("override.conf", []), ("type.conf", ["NotifyAccess"])])
def test_a_later_drop_in_overrides_pgctls(tmp_path, name, unmet, is_moved):
    files = {
        f"{ETC}/patroni.service": service("ExecStart=/bin/patroni /etc/patroni.yml"),
        f"{ETC}/patroni.service.d/{name}": "[Service]\nNotifyAccess=all\n",
    }
    root = write(tmp_path, files | ({f"{ETC}/patroni.service.d/pgctl.conf": DROP_IN} if is_moved else {}))
    moved = units.with_drop_in(units.read("patroni", root))
    assert moved.runs_agent and [need.setting for need in units.unmet_needs(moved)] == unmet
