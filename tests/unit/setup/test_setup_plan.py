"""What a host gets: texts of files, commands, and refusals in words."""

import re
from unittest.mock import Mock

import pytest
import yaml

from pgctl.config import check, dcs_url
from pgctl.config.layout import Layout
from pgctl.primitives.errors import ConfigError
from pgctl.setup.files import configuration
from pgctl.setup.membership import survey
from pgctl.setup.planning import plan
from pgctl.setup.system import steps
from pgctl.setup.system.facts import Adoptee, Directory
from pgctl.setup.system.steps import Command, File, SaveCopy
from tests.unit.setup.examples import HOST, LAYOUT, MAIN, MEMBER, NEEDS, text

WAIT = steps.Call("wait", lambda: None)
EMPTY = MAIN._replace(has_user_data=False)
IN_MAIN = Directory(MAIN.data_dir, exists=True, is_empty=False, has_server=True)


def prepare(needs=NEEDS, **facts):
    return tuple(plan.prepare(HOST._replace(**facts), needs, LAYOUT))


@pytest.mark.parametrize("address", ["192.0.2.1", "2001:db8::1"])
def test_the_agent_finds_no_problem_in_its_file(address):
    assert check.problems(yaml.safe_load(text(MEMBER._replace(address=address)))) == ()


@pytest.mark.parametrize("name", ["1.10", "01", "no", "1e3", "2026-01-01"])
def test_names_and_paths_stay_the_texts_that_were_given(name):
    first = text(MEMBER._replace(scope=name, name=name, address="2001:db8::1", data_dir="/srv/a #1: b"))
    second = configuration.with_store_host(configuration.for_host(first, name, "2001:db8::2"), "2001:db8::2", LAYOUT)
    etcd = configuration.etcd_file(name, "2001:db8::1", {name: "x"}, LAYOUT)
    for written in (first, second, configuration.witness_file(first, name)):
        assert [yaml.safe_load(written)[key] for key in ("scope", "name")] == [name, name]
    assert (configuration.section(second, "postgresql")["data_dir"], yaml.safe_load(etcd)["name"]) == ("/srv/a #1: b", name)
    assert configuration.store_hosts(second) == ("[2001:db8::1]:2379", "[2001:db8::2]:2379")


def test_the_next_host_has_the_same_file_but_for_its_name_and_addresses_and_creates_no_cluster():
    edited = text().replace("verify: full", "verify: full  # ours: why") + "\n# About the log.\nlog: {level: INFO}\n"
    other = configuration.for_host(edited, "db2", "2001:db8::2")
    before, _, rest = edited.partition("bootstrap:")
    rest = rest[rest.index("\n# About") :]
    differing = [pair for pair in zip((before + rest).splitlines(), other.splitlines(), strict=True) if pair[0] != pair[1]]
    assert [new.strip() for _, new in differing] == [
        "name: db2",
        'connect_address: "[2001:db8::2]:8008"',
        'connect_address: "[2001:db8::2]:5432"',
    ]


def test_a_file_without_an_address_is_refused():
    flow = re.sub(r"  connect_address: .*:5432\n", "", text()).replace("postgresql:\n", "postgresql:\n", 1)
    with pytest.raises(ConfigError, match="cannot be taken over"):
        configuration.for_host(flow, "db2", "192.0.2.2")


def test_another_host_of_etcd_is_named_once():
    both = configuration.with_store_host(text(), "2001:db8::2", LAYOUT)
    assert configuration.store_hosts(both) == ("192.0.2.1:2379", "[2001:db8::2]:2379")
    assert configuration.with_store_host(both, "2001:db8::2", LAYOUT) == both
    other_form = text().replace("hosts: [192.0.2.1:2379]", "hosts:\n    - 192.0.2.1:2379")
    assert configuration.with_store_host(other_form, "2001:db8::2", LAYOUT) == both


def test_etcd_alone_is_a_new_cluster_and_with_others_it_is_not():
    url = configuration.peer_url("192.0.2.1")
    alone = yaml.safe_load(configuration.etcd_file("db1", "192.0.2.1", {"db1": url}, LAYOUT))
    assert (alone["initial-cluster-state"], alone["initial-cluster"]) == ("new", "db1=https://192.0.2.1:2380")
    assert alone["client-transport-security"]["client-cert-auth"] and alone["peer-transport-security"]["client-cert-auth"]
    more = yaml.safe_load(configuration.etcd_file("db2", "192.0.2.2", {"db1": url, "db2": "x"}, LAYOUT))
    assert more["initial-cluster-state"] == "existing"


def test_an_empty_server_of_the_distribution_is_held_back():
    stop, keep, file = prepare(servers=(EMPTY,))
    assert keep.path == file.path == "/etc/postgresql/15/main/start.conf" and "\ndisabled\n" in file.text
    assert stop == Command(("systemctl", "stop", "postgresql@15-main.service"), root=True)
    assert prepare(NEEDS._replace(port=5433), servers=(EMPTY,)) == ()
    assert prepare(servers=(EMPTY._replace(starts_at_boot=False, is_running=False),)) == ()


def test_a_dry_run_on_a_member_shows_no_password():
    member = MEMBER._replace(store=dcs_url.section("consul://127.0.0.1?token=sesame", {}))
    written = configuration.agent_file(member, LAYOUT, lambda: "sesame")
    assert configuration.without_secrets(written) == written.replace("sesame", "SECRET") != written


def test_a_dry_run_shows_every_file_and_command():
    shown = "".join(map(steps.show, plan.first_host(MEMBER, HOST, NEEDS, LAYOUT, "scope: prod")))
    for part in (
        "/etc/pgctl/pgctl.yaml:\n",
        "/etc/pgctl/etcd.conf:\n",
        "/etc/pgctl/ca.key, /etc/pgctl/ca.crt:\n",
        "enable --now pgctl-etcd",
    ):
        assert part in shown


@pytest.mark.parametrize(
    ("url", "section", "options"),
    [
        ("etcd3://a,b/ha?protocol=https&cacert=/etc/ca.crt", "etcd3",
         {"hosts": ["a:2379", "b:2379"], "protocol": "https", "cacert": "/etc/ca.crt"}),
        ("consul://127.0.0.1/ha?token=a:%20b", "consul", {"host": "127.0.0.1:8500", "token": "a: b"}),
        ("zookeeper://a,b/ha", "zookeeper", {"hosts": ["a:2181", "b:2181"]}),
    ],
)  # fmt: skip
def test_a_dcs_that_was_there_before_is_taken_as_it_is(url, section, options):
    member = MEMBER._replace(store=dcs_url.section(url, {}))
    document = yaml.safe_load(text(member))
    assert check.problems(document) == () and (document[section], document["namespace"]) == (options, "ha")
    assert configuration.with_store_host(text(member), "192.0.2.2", LAYOUT) == text(member)
    shown = "".join(
        map(
            steps.show,
            plan.first_host(member, HOST._replace(spare_etcd=True), NEEDS._replace(etcd=False), LAYOUT, "scope: prod"),
        )
    )
    assert "etcd.conf" not in shown and "systemctl disable" not in shown and "enable --now pgctl-agent" in shown


def test_etcd_forgets_the_lost_members_in_one_start_also_after_an_interrupted_run():
    etcd = configuration.etcd_file("db2", "192.0.2.2", {"db2": configuration.peer_url("192.0.2.2")}, LAYOUT)
    three = configuration.with_store_hosts(text(), ("192.0.2.1:2379", "192.0.2.2:2379", "192.0.2.3:2379"))
    own = configuration.own_store_host(etcd)
    once, restart, wait, after, agent, _ = plan.reset_votes(three, etcd, own, LAYOUT, WAIT)
    assert yaml.safe_load(once.text) == {**yaml.safe_load(etcd), "force-new-cluster": True}
    assert restart.words[:2] == ("systemctl", "restart") and after.text == etcd
    assert configuration.store_hosts(agent.text) == ("192.0.2.2:2379",)
    assert plan.reset_votes(three, once.text, own, LAYOUT, WAIT)[:4] == (once, restart, WAIT, after) and wait is WAIT


def test_a_server_with_data_is_adopted_with_those_who_got_in():
    hba = '# who\nlocal all postgres peer\nhost  "odd name"\tall 0.0.0.0/0 md5  # old\n'
    files = (f"{MAIN.entry_dir}/postgresql.conf", f"{MAIN.entry_dir}/pg_hba.conf")
    adoptee = Adoptee(MAIN, pg_hba=hba, parameters={"max_connections": "500"}, files=files)
    member = plan.with_adopted_server(MEMBER, adoptee)
    document = yaml.safe_load(text(member))
    settings = document["bootstrap"]["dcs"]["postgresql"]
    assert check.problems(document) == () and document["postgresql"]["data_dir"] == MAIN.data_dir
    assert settings["pg_hba"][-2:] == ["local all postgres peer", 'host "odd name" all 0.0.0.0/0 md5']
    assert settings["parameters"]["max_connections"] == "500"
    assert document["postgresql"]["authentication"]["superuser"]["username"] == "pgctl"
    found = plan.first_host(
        member, HOST._replace(servers=(MAIN,), adoptee=adoptee, data=IN_MAIN), NEEDS, LAYOUT, text(member)
    )
    assert [step for step in found if isinstance(step, Command) and "stop" in step.words] == []
    sql = next(step for step in found if isinstance(step, File) and step.path.endswith(".sql"))
    assert "alter role pgctl login superuser password 'secret'" in sql.text and sql.mode == 0o600
    assert SaveCopy(files[1], MAIN.data_dir) in found
    assert prepare(servers=(MAIN._replace(starts_at_boot=False),), data=IN_MAIN, is_configured=True, is_member=True) == ()


def test_an_empty_server_makes_room_where_the_clusters_data_are_to_be():
    stop, move, *_ = prepare(servers=(EMPTY,), data=IN_MAIN)
    assert stop.words[1] == "stop" and move.words[-2:] == (EMPTY.data_dir, f"{EMPTY.data_dir}.debian")
    assert move not in prepare(servers=(EMPTY,), data=IN_MAIN, is_configured=True)


def test_another_etcd_is_found_before_that_of_the_distribution():
    keep, link = prepare(etcd="/opt/etcd/etcd")
    assert link.words == ("ln", "-sfn", "/opt/etcd/etcd", "/usr/local/bin/etcd") and keep.path == link.words[-1]


def test_an_etcd_that_an_earlier_run_has_linked_is_neither_copied_nor_linked_again(tmp_path, monkeypatch):
    program = tmp_path.resolve() / "etcd-3.6"
    program.touch()
    monkeypatch.setattr(survey, "ETCD_LINK", str(tmp_path / "etcd"))
    monkeypatch.setattr(survey.servers, "read", lambda _: ())
    monkeypatch.setattr(survey.etcd_members, "is_spare", lambda _: False)

    def steps():
        return prepare(etcd=survey.read(Layout(str(tmp_path)), Mock(), str(program)).etcd)

    assert len(steps()) == 2
    (tmp_path / "etcd").symlink_to(program)
    assert steps() == ()


def test_root_runs_only_what_needs_it():
    here = HOST._replace(servers=(EMPTY,), data=IN_MAIN, spare_etcd=True, etcd="/opt/etcd/etcd", logs=Directory())
    adopted = plan.with_adopted_server(MEMBER, Adoptee(EMPTY))
    found = (
        *plan.first_host(MEMBER, here, NEEDS, LAYOUT, text()),
        *plan.first_host(adopted, here._replace(adoptee=Adoptee(EMPTY)), NEEDS, LAYOUT, text(adopted)),
        *plan.reset_votes(text(), "", "192.0.2.1:2379", LAYOUT, WAIT),
        plan.STOP_ETCD,
    )
    commands = [step for step in found if isinstance(step, Command)]
    assert {step.words[0] for step in commands if step.root} == {"systemctl", "ln", "install"}
    assert {step.words[0] for step in commands if not step.root} == {"mv", "rm", f"{MAIN.bin_dir}/psql"}
