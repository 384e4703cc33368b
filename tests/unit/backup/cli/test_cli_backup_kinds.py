"""What pgBackRest is told for each kind of repository, by a real process with real variables.

A stand-in for pgBackRest keeps the configuration that it is given, so no cloud and no metadata service is contacted.
"""

import configparser
import json
import os
import subprocess
from pathlib import Path

import pytest

from pgctl.backup import kinds, repository
from pgctl.backup.cli import new_cluster, questions
from pgctl.backup.kinds import RepositoryOptions
from pgctl.primitives.errors import ServerError, UsageError
from tests.e2e.cluster import PGCTL

STAND_IN = """#!/bin/sh
[ "$1" != version ] || exec echo pgBackRest {version}
cp -R "$(dirname "${{1#--config=}}")" "{place}/given"
echo '[]'
"""
ACCOUNT_KEY = "a2V5a2V5"
SIGNATURE = "sv=2022-11-02&se=2031-01-01T00%3A00%3A00Z&sig=abc%3D"
SERVICE_KEY = {
    "type": "service_account",
    "client_email": "a@b",
    "private_key": "k",
    "token_uri": "https://localhost:1/token",
}
LOOPBACK = ("--endpoint", "localhost:1")


@pytest.fixture
def stand_in(tmp_path, monkeypatch):
    def install(version="2.60.0"):
        (tmp_path / "pgbackrest").write_text(STAND_IN.format(version=version, place=tmp_path))
        (tmp_path / "pgbackrest").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")

    install()
    return install


@pytest.fixture
def configured(tmp_path, stand_in):
    """Runs `pgctl backup bootstrap`, and returns the options of pgBackRest without their prefix."""

    def run(*words, **variables):
        environment = {"PATH": os.environ["PATH"], "PGCTL_PASSPHRASE": "open sesame", **variables}
        command = [*PGCTL, "backup", "bootstrap", *words, "--datadir", tmp_path / "data"]
        done = subprocess.run(
            command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        assert "has no backup" in done.stderr, done
        file = configparser.ConfigParser(interpolation=None)
        file.read(tmp_path / "given/pgbackrest.conf")
        return {name.removeprefix("repo1-"): value for name, value in file["global"].items()}

    return run


S3_KEY = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "hush"}


@pytest.mark.parametrize(
    ("words", "variables", "expected"),
    [
        (
            ("s3://b/p",),
            {**S3_KEY, "AWS_SESSION_TOKEN": "t", "AWS_REGION": "eu-1", "AWS_ENDPOINT_URL": "https://localhost:1"},
            {"s3-key": "id", "s3-key-secret": "hush", "s3-token": "t", "s3-region": "eu-1", "s3-endpoint": "localhost"},
        ),
        (
            ("s3://b/p", "--identity"),
            {
                "AWS_DEFAULT_REGION": "eu-2",
                "AWS_ENDPOINT_URL_S3": "https://localhost:2",
                "AWS_WEB_IDENTITY_TOKEN_FILE": "/t",
            },
            {"s3-key-type": "web-id", "s3-region": "eu-2", "storage-port": "2", "cipher-pass": "open sesame"},
        ),
        (
            ("s3://b/p", "--identity", "--as-of", "2020-01-02 03:04:05+01:00", *LOOPBACK),
            {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://localhost:1"},
            {"s3-key-type": "pod-id", "repo-target-time": "2020-01-02 02:04:05+00"},
        ),
        (
            ("azure://c/p", *LOOPBACK),
            {"AZURE_STORAGE_ACCOUNT": "acme", "AZURE_STORAGE_KEY": ACCOUNT_KEY},
            {"type": "azure", "azure-container": "c", "path": "/p", "azure-account": "acme", "azure-key": ACCOUNT_KEY},
        ),
        (
            ("azure://c/p", "--account", "acme", *LOOPBACK),
            {"AZURE_STORAGE_SAS_TOKEN": f"?{SIGNATURE}"},
            {"azure-key-type": "sas", "azure-key": SIGNATURE},
        ),
        (
            ("azure://c",),
            {
                "AZURE_STORAGE_CONNECTION_STRING": "AccountName=acme;AccountKey=a2V5ayE=;BlobEndpoint=https://localhost:3/acme;"
            },
            {"azure-key": "a2V5ayE=", "storage-host": "localhost", "storage-port": "3", "azure-uri-style": "path"},
        ),
    ],
)
@pytest.mark.exhaustive
def test_each_documented_variable_reaches_pgbackrest(configured, words, variables, expected):
    options = configured(*words, **variables)
    assert {name: options.get(name) for name in expected} == expected


def test_the_key_of_a_service_account_becomes_a_file_of_the_member(configured, tmp_path):
    (tmp_path / "key").write_text(json.dumps(SERVICE_KEY), encoding="utf-8-sig")
    options = configured("gs://b/p", *LOOPBACK, GOOGLE_APPLICATION_CREDENTIALS=str(tmp_path / "key"))
    assert (options["type"], options["gcs-bucket"], options["gcs-endpoint"]) == ("gcs", "b", "localhost:1")
    assert json.loads((tmp_path / "given" / Path(options["gcs-key"]).name).read_text()) == SERVICE_KEY


def test_a_temporary_key_is_refused_for_archiving():
    command = [*PGCTL, "backup", "enable", "s3://b/p", *LOOPBACK]
    variables = {**S3_KEY, "AWS_SESSION_TOKEN": "t"}
    done = subprocess.run(command, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 2 and "temporary" in done.stderr


@pytest.mark.parametrize(
    ("location", "more", "expected", "too_old"),
    [
        ("s3://a.b/p", {"region": "eu-1"}, {"s3-key-type": "auto", "s3-uri-style": "path"}, None),
        ("gs://b/p", {}, {"gcs-key-type": "auto"}, None),
        ("azure://c/p", {"account": "acme"}, {"azure-key-type": "auto", "azure-endpoint": "blob.core.windows.net"}, "2.57"),
    ],
)
def test_a_machines_own_identity_needs_no_key(location, more, expected, too_old):
    made = questions.read_repository(location, RepositoryOptions(identity=True, **more), "")
    assert {name: made.options[f"repo1-{name}"] for name in expected} == expected
    assert not made.key_files and not [name for name in made.options if name.endswith(("-key", "-secret"))]
    if too_old:
        with pytest.raises(ServerError, match="managed identities"):
            made.require_program(too_old)
    else:
        made.require_program("2.45")
        with pytest.raises(ServerError, match=r"pgBackRest 2\.37 does not know"):
            made.require_program("2.37")


PRIVATE_KEY = "-----BEGIN EC PRIVATE KEY-----\r\nAAAA\r\n-----END EC PRIVATE KEY-----"
KNOWN_HOSTS = """# a comment, of three words
other.example ssh-ed25519 OTHER
[localhost]:2222,[127.0.0.1]:2222 ssh-ed25519 PLAIN a comment
|1|MDEyMzQ1Njc4OTAxMjM0NTY3ODk=|x/rH4AXkmUG2Q7FhzfEfQTL0I/Y= ssh-rsa INHASH
[localhost]:2222 ssh-rsa STOLEN
@revoked * ssh-rsa STOLEN
"""


@pytest.fixture
def sftp(tmp_path):
    (tmp_path / "key").write_text(PRIVATE_KEY)
    (tmp_path / "known_hosts").write_text(KNOWN_HOSTS)
    return RepositoryOptions(secret_file=str(tmp_path / "key"), known_hosts=str(tmp_path / "known_hosts"))


def test_an_sftp_server_is_known_by_its_own_host_keys_alone(sftp):
    made = questions.read_repository("SFTP://backup@LocalHost:2222/srv//prod/", sftp, "")
    assert made.key_files["known_hosts"] == "[localhost]:2222 ssh-ed25519 PLAIN\n[localhost]:2222 ssh-rsa INHASH\n"
    text = repository.render_files(made, Path("/d"), {})["pgbackrest.conf"]
    for line in ("host-user=backup", "host=localhost", "host-port=2222", "host-key-check-type=strict"):
        assert f"repo1-sftp-{line}\n" in text
    assert "repo1-sftp-known-host=/d/known_hosts\n" in text and "repo1-path=/srv/prod\n" in text
    with pytest.raises(ServerError, match="SFTP"):
        made.require_program("2.45")
    with pytest.raises(UsageError, match="no host key of localhost"):
        questions.read_repository("sftp://backup@localhost/srv", sftp, "")


def test_credentials_of_the_wrong_sort_are_refused_without_being_shown(sftp):
    for location, given, why in (
        ("sftp://u@localhost:2222/p", sftp._replace(secret_file=sftp.known_hosts), "not a private key"),
        ("sftp://u:AAAA@localhost/p", sftp, "is not a repository"),
        ("gs://b", RepositoryOptions(secret_file=sftp.secret_file), "not the key of a service account"),
        ("gs://b", RepositoryOptions(region="eu-1"), "--region does not apply"),
        ("gs://b", RepositoryOptions(identity=True, secret_file=sftp.secret_file), "needs no key"),
    ):
        with pytest.raises(UsageError, match=why) as raised:
            questions.read_repository(location, given, "")
        assert "AAAA" not in raised.value.with_hint


def azure_options(tmp_path, secret, location="azure://c/p", **given):
    """Only reads: no program runs, and nothing is contacted."""
    (tmp_path / "secret").write_text(f"{secret}\n")
    made = questions.read_repository(location, RepositoryOptions(secret_file=str(tmp_path / "secret"), **given), "")
    return {name.removeprefix("repo1-azure-"): value for name, value in made.options.items() if "azure" in name}


@pytest.mark.parametrize("domain", ["blob.core.windows.net", "z12.blob.storage.azure.net"])
@pytest.mark.parametrize(
    "form",
    [
        "https://acme.{}/c?{}",
        '"https://acme.{}/?{}"',
        "BlobEndpoint=https://acme.{}/;FileEndpoint=f;SharedAccessSignature={}",
    ],
)
def test_a_sas_url_or_a_connection_string_gives_account_server_and_signature(tmp_path, form, domain):
    expected = {"account": "acme", "endpoint": domain, "key-type": "sas", "key": SIGNATURE}
    assert azure_options(tmp_path, form.format(domain, SIGNATURE)) == expected


def test_a_connection_string_gives_the_accounts_key(tmp_path):
    secret = "DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=a2V5aw==;EndpointSuffix=example"
    assert azure_options(tmp_path, secret) == {"account": "acme", "endpoint": "blob.example", "key": "a2V5aw=="}


@pytest.mark.parametrize(
    ("secret", "given", "why"),
    [
        (f"https://other.blob.example/c?{SIGNATURE}", {}, 'for the account "other"'),
        (f"https://acme.blob.example/d?{SIGNATURE}", {}, 'for the container "d"'),
        (f"acme.blob.example/c?{SIGNATURE}", {}, "neither"),
        (f"token: {SIGNATURE}", {}, "neither"),
        (f"AZURE_STORAGE_SAS_TOKEN={SIGNATURE}", {}, "neither"),
        (ACCOUNT_KEY, {"location": f"azure://c/p?{SIGNATURE}"}, "is not a repository"),
        (ACCOUNT_KEY, {"location": f"SharedAccessSignature={SIGNATURE}"}, "is not a repository"),
        (ACCOUNT_KEY, {"endpoint": f"https://localhost/?{SIGNATURE}"}, "is not a server"),
    ],
)
def test_a_signature_in_the_wrong_place_is_refused_without_being_shown(tmp_path, secret, given, why):
    with pytest.raises(UsageError, match=why) as raised:
        azure_options(tmp_path, secret, account="acme", **given)
    assert "abc" not in raised.value.with_hint


@pytest.mark.parametrize("signature", [SIGNATURE, "se=2031-01-01&sig=a", "se=2032-01-01&ske=2031-01-01T00:00Z&sig=a"])
def test_a_signature_says_when_it_expires(signature):
    assert str(kinds.expiry({"repo1-azure-key-type": "sas", "repo1-azure-key": signature})) == "2031-01-01 00:00:00+00:00"
    assert not kinds.expiry({"repo1-azure-key-type": "sas", "repo1-azure-key": "si=policy&sig=a"})
    assert not kinds.expiry({"repo1-azure-key": ACCOUNT_KEY})


def test_setup_says_if_pgbackrest_is_too_old_for_its_postgresql(stand_in):
    stand_in("2.45")
    assert "need pgBackRest 2.53.1 or later, and this host has 2.45" in new_cluster.old_pgbackrest_warning(17)
    assert new_cluster.old_pgbackrest_warning(15) is None
    stand_in("2.55.1")
    assert new_cluster.old_pgbackrest_warning(17) is None
