"""Secrets among the settings are hidden wherever they are shown, and their placeholders are never stored."""

import pytest

from pgctl.model.members.member import RejectedParameter
from pgctl.model.overview import restarts
from pgctl.model.settings import config_owners, secret_settings, settings_document
from pgctl.model.settings.config_owners import Change
from pgctl.model.stored import settings_events
from pgctl.model.stored.cluster import Cluster
from pgctl.postgresql.config.last_run import LastRun
from pgctl.primitives.errors import RequestRefused

LDAP = "host all all all ldap ldapbindpasswd={} ldapserver=a"


def parameter(name, value):
    return {"postgresql": {"parameters": {name: value}}}


def hba(*lines):
    return {"postgresql": {"pg_hba": list(lines)}}


@pytest.mark.parametrize(
    "stored",
    [
        *(parameter(name, "4711") for name in ("app.PASSWORD", "pgrst.jwt_secret", "app.secret_2", "app.apikey")),
        parameter("app.password", 4711),
        parameter("app.tokens", ["4711"]),
        parameter("ssl_passphrase_command", "echo 4711"),
        parameter("app.source", r"host=a password = 'a\' 4711'"),
        parameter("app.source", r"host=a password=a\ 4711"),
        parameter("app.source", "postgres://me:a@4711@host/db"),
        parameter("archive_command", "AWS_SECRET_ACCESS_KEY=4711 push --password 4711 %p"),
        *(hba(LDAP.format(text)) for text in ("4711", '"a 4711"', '"a"" 4711"', "'a'4711", 'a"b 4711"')),
        hba('host all all all ldap "ldapbindpasswd=a 4711" ldapserver="a"'),
        hba('host all all all radius radiussecrets="""a 4711"",""b 4711"""'),
        {"postgresql": {"basebackup": ["verbose", {"password": "4711"}]}},
        {"notify": {"url": "https://hooks.example/4711", "heartbeat": "https://beat.example/4711"}},
        {"notify": {"command": "curl https://hooks.example/4711"}},
    ],
    ids=str,
)
def test_a_secret_is_hidden_and_survives_being_written_back(stored):
    shown = secret_settings.without_secrets(stored)
    assert "4711" not in str(shown) and settings_document.errors(shown) == settings_document.errors(stored)
    for change in Change.EDIT, Change.REPLACEMENT, Change.UNPAIRING:
        assert config_owners.permitted_document(stored, {**shown, "ttl": 40}, change) == {**stored, "ttl": 40}
        with pytest.raises(RequestRefused, match="placeholder"):
            config_owners.permitted_document(None, shown, change)


@pytest.mark.parametrize(
    "document",
    [
        parameter("password_encryption", "md5"),
        parameter("ssl_key_file", "server.key"),
        parameter("archive_command", "push --no-password %p"),
        hba("host all all all password # (hidden)"),
        {"slots": {"token": {"type": "physical"}}, "witness_sites": {"turkey": "east"}},
    ],
)
def test_other_settings_are_shown_and_stored_as_they_are(document):
    assert secret_settings.without_secrets(document) == secret_settings.restore(document, {}) == document


def test_a_line_may_move_but_gets_no_secret_if_it_is_changed_or_ambiguous():
    first, second, shown = map(LDAP.format, ("one", "two", "(hidden)"))
    assert secret_settings.restore(hba("local all all peer", shown), hba(first)) == hba("local all all peer", first)
    assert secret_settings.restore(hba(shown, shown), hba(first, second)) == hba(first, second)
    for wanted, stored in (hba(shown.replace("=a", "=b")), hba(first)), (hba(shown), hba(first, second)):
        with pytest.raises(RequestRefused, match=r"postgresql\.pg_hba"):
            secret_settings.restore(wanted, stored)


def test_a_placeholder_that_is_stored_already_keeps_no_other_change_out():
    stored = hba(LDAP.format("(hidden)"))
    assert secret_settings.restore(stored | {"ttl": 40}, stored) == stored | {"ttl": 40}


@pytest.mark.parametrize(("name", "value"), [("app.token", "471100"), ("app.source", "host=a password=471100")])
def test_no_message_about_a_setting_has_its_secret(name, value):
    rejected = RejectedParameter(name, value, f"»{value}« ist falsch", value)
    failure = LastRun({}, {name: value}, {name: value}, f"»{value}« ist falsch").failure({name: value})
    remedy = restarts.revert_advice(Cluster("prod", settings=settings_document.read(parameter(name, value))[0]), failure)
    assert "4711" not in f"{rejected} {rejected.consequence} {failure!r}" and f"{name}=FORMER_VALUE" in remedy


def test_an_event_has_no_secret_number():
    assert settings_events.changed_settings({}, parameter("app.password", 4711)) == ("postgresql.parameters.app.password",)


def test_the_lines_of_pg_hosts_are_hidden_because_one_may_have_a_passphrase():
    stored = {"postgresql": {"pg_hosts": ['* a.crt a.key "" "echo sesame"', "b b.crt b.key"]}}
    shown = secret_settings.without_secrets(stored)
    assert shown == {"postgresql": {"pg_hosts": ["(hidden)", "(hidden)"]}}
    assert secret_settings.restore(shown, stored) == stored
