"""What the repository keeps besides the data, and what a restored cluster takes of it."""

from types import SimpleNamespace

import pytest

from pgctl.backup import contents, former, repository, service
from pgctl.backup.agent import service_copy
from pgctl.backup.cli import former_service
from pgctl.backup.former import Destination
from pgctl.backup.service import Service
from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.primitives.errors import PgctlError
from pgctl.setup.files import configuration, defaults
from pgctl.setup.proxy import access

GB = 1024**3
FIXED = (
    "1.ZMDj0NChCyMNtwOlc0bwCpc4IwjtOKyvkmsrObMelVDrpmzVLYqo23GuOXu9NXi0qWahq89qVQwfG9"
    "cHTUXNJCBj_zkjNt6qcqPpCJOo3YhcIzidfQXh_DAyt0i9S9YnWGYsL7vH0dy4_k46h-J9EPaoD7yW7DEN"
)
KEPT = Service({"ttl": 9, "notify": {"url": "https://hook/hush"}}, {"restapi.reader": {"password": "hush"}}, "CRT", "KEY")
OWN = {"ttl": 9, "postgresql": {"pg_hba": list(defaults.rules()), "parameters": {"ssl": True, "shared_buffers": "1GB"}}}
RULES = ["host all mallory all reject", *defaults.rules()[:-1]]
LOST = access.with_proxy(
    {
        "ttl": 20,
        "pause": True,
        "notify": {"url": "https://hook/a"},
        "slots": {"cdc": {"type": "physical"}},
        "postgresql": {
            "pg_hba": RULES,
            "pre_promote": "/gone",
            "poolers": ["192.0.2.9:6432"],
            "parameters": {"max_connections": 300, "shared_buffers": "3GB", "ssl": "on", "ssl_crl_file": "/gone"},
        },
    },
    Proxy(),
    Proxy({"db1": "192.0.2.1"}, "192.0.2.50", pooler=True),
)


def test_only_the_passphrase_opens_what_is_sealed():
    sealed = service.seal(KEPT, "open sesame")
    assert service.unseal(sealed, "open sesame") == KEPT and "=" not in sealed and "hush" not in repr(KEPT)
    for value, passphrase, why in (
        (sealed, "other", "damaged"),
        (sealed[:-4], "open sesame", "damaged"),
        ("1.", "open sesame", "damaged"),
        (f"2{sealed[1:]}", "open sesame", "later release"),
    ):
        with pytest.raises(PgctlError, match=why):
            service.unseal(value, passphrase)


def test_what_this_format_was_written_as_still_opens():
    assert service.unseal(FIXED, "open sesame") == Service({"ttl": 9}, {}, "CRT", "KEY")


def test_nothing_is_stored_with_which_a_staging_host_could_change_the_cluster():
    admin, reader = (SimpleNamespace(username=name, password=f"{name}'s") for name in ("admin", "reader"))
    rest = SimpleNamespace(administrator=admin, operator=admin, reader=reader)
    own = SimpleNamespace(rest=rest, postgres=SimpleNamespace(local={}, superuser=admin, replication=admin))
    stored = service.from_configuration({}, own, "CRT")
    assert "admin" not in service.dump(stored) and stored.accounts["restapi.reader"]["password"] == "reader's"


def test_a_restored_cluster_has_the_last_settings_but_those_of_the_lost_hosts():
    new = former.restored_settings(LOST, Destination(OWN, 8 * GB))
    assert new == {
        "ttl": 20,
        "notify": LOST["notify"],
        "slots": LOST["slots"],
        "postgresql": {"pg_hba": RULES, "parameters": {"max_connections": 300, "shared_buffers": "3GB", "ssl": True}},
    }
    assert set(former.omitted_settings(LOST, new)) == {
        "pause",
        "postgresql.pre_promote",
        "postgresql.poolers",
        "ssl_crl_file",
    }


def test_a_copy_on_a_smaller_host_takes_less_and_says_so():
    new = former.restored_settings(LOST, Destination(OWN, 4 * GB, copy=True))
    assert new.keys() == {"ttl", "postgresql", "staging_copy"}
    assert new["postgresql"]["parameters"]["shared_buffers"] == "1GB"
    assert {"notify", "slots", "shared_buffers"} <= set(former.omitted_settings(LOST, new))


def test_the_rules_of_a_cluster_that_setup_did_not_make_come_after_those_for_the_agents():
    lost = former.with_pg_hba({}, "# a\nhost  a a all md5\n")
    assert former.restored_settings(lost, Destination(OWN, 0))["postgresql"]["pg_hba"] == [
        *defaults.rules(),
        "host a a all md5",
    ]


def test_a_password_in_a_rule_keeps_its_hash_sign():
    rule = 'host all all all ldap ldapbindpasswd="a#b  c"'
    assert former.with_pg_hba({}, f"{rule} # why\n")["postgresql"]["pg_hba"] == [rule]


def test_a_role_gets_only_the_password_of_its_own_name():
    text = configuration.agent_file(
        configuration.Member("prod", "db1", "192.0.2.1", 5432, "/d", "/b"), Layout(), lambda: "new"
    )
    accounts = {
        "restapi.reader": {"username": "watch", "password": "a: b"},
        "postgresql.authentication.superuser": {"username": "postgres", "password": "123"},
        "postgresql.authentication.replication": {"username": "standby", "password": "c"},
    }
    text = former_service.with_accounts(text, accounts)
    roles = configuration.section(text, "postgresql")["authentication"]
    assert configuration.section(text, "restapi")["reader"] == accounts["restapi.reader"]
    assert (roles["superuser"]["password"], roles["replication"]["password"]) == ("123", "new")


@pytest.mark.parametrize(("identifier", "annotated"), [("77", {"tuesday": KEPT}), ("78", {"monday": Service({})})])
def test_the_newest_backup_alone_has_the_copy_unless_it_is_of_another_cluster(monkeypatch, identifier, annotated):
    notes, calls = {"monday": {service.ANNOTATION: service.seal(Service({}), "p")}, "tuesday": {}}, []
    stored = tuple(SimpleNamespace(backup=SimpleNamespace(label=label), annotations=each) for label, each in notes.items())
    archives = (contents.Archive("15-1", "77", stored),)
    monkeypatch.setattr(contents, "read_archives", lambda ask: archives)

    def annotate(label, name, value):
        calls.append(label)
        notes[label][name] = value

    tool = SimpleNamespace(ask=None, repository=repository.Repository("/r", "p", {}), annotate=annotate)
    for _ in range(2):
        service_copy.store(tool, KEPT, identifier)
    assert {label: service.unseal(value, "p") for label, value in service.sealed_by_label(archives).items()} == annotated
    assert calls == (["tuesday", "monday"] if identifier == "77" else []), "the new copy first, and each once"
