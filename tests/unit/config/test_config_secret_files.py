"""Secrets that are given as the paths of files."""

import os

import pytest
import yaml

from pgctl.config import check, load, local, secret_files, table, variables
from pgctl.config.reader import Reader
from pgctl.model.values import merge
from pgctl.primitives.errors import ConfigError
from pgctl.setup.cli import proxy_host

BASE = {
    "scope": "prod",
    "name": "a",
    "restapi": {"listen": "10.0.0.1:8008"},
    "etcd3": {"hosts": "h:2379"},
    "postgresql": {"listen": "10.0.0.1:5432", "data_dir": "/data"},
}
SECRETS = [key for key in table.TABLE if key.shape == "secret"]


@pytest.fixture
def secret(tmp_path):
    (tmp_path / "secret").write_text("s3cret\n")
    return tmp_path / "secret"


def written(secret, change):
    path = secret.with_name("pgctl.yaml")
    path.write_text(yaml.safe_dump(merge.merge_patch(BASE, change)[0]))
    path.chmod(0o600)
    return str(path)


def superuser(**keys):
    return {"postgresql": {"authentication": {"superuser": {"username": "postgres", **keys}}}}


def test_every_secret_has_a_key_and_a_variable_for_its_file(secret):
    for key in SECRETS:
        variable = f"PGCTL_{key.variable}_FILE"
        document, errors = variables.document({variable: str(secret)})
        assert not errors and variables.is_recognised(variable)
        assert not [each for each in check.problems(document) if each.key_path == f"{key.key_path}_file"]
        document, problems = secret_files.read(document)
        assert (Reader(document).raw(key.key_path), problems, secret_files.named(document)) == ("s3cret", [], {})
    assert len(SECRETS) > 20


@pytest.mark.parametrize(
    ("content", "password"),
    [
        (b"0123", "0123"),
        (b" a: #b \n", " a: #b "),
        (b"a\r\n", "a"),
        ("\ufeffä\r\n".encode(), "ä"),
        ("a\r\n".encode("utf-16"), "a"),
    ],
)
def test_the_text_is_taken_as_it_is_without_one_line_end(secret, content, password):
    secret.write_bytes(content)
    found = local.read(written(secret, superuser(password_file="secret")), {})  # beside the configuration
    assert found.postgres.superuser.password == password
    assert list(found.secret_files.values()) == [str(secret)]


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda path: None, "No such file or directory"),
        (lambda path: path.write_text(""), "it is empty"),
        (lambda path: path.write_text(" \n"), "it is empty"),
        (lambda path: path.write_bytes(b"s3cret\xe4"), "it is not UTF-8 text"),
        (lambda path: path.write_bytes(b"s3cret\0"), "it is not UTF-8 text"),
        (lambda path: path.write_text("s3cret" * 20_000), "it is too large for a secret"),
        (lambda path: path.write_text("s3cret\n\n"), "it has more than one line"),
        (os.mkdir, "it is not a regular file"),
        (os.mkfifo, "it is not a regular file"),
    ],
)
def test_a_file_that_cannot_be_used_is_one_error_with_key_and_path(secret, make, reason):
    secret.unlink()
    make(secret)
    path = written(secret, {"restapi": {"authentication": {"username": "a", "password_file": str(secret)}}})
    for read in (lambda: local.read(path, {}), lambda: load.load_ctl(path, environment={})):
        with pytest.raises(ConfigError) as error:
            read()
        assert error.value.detail.startswith("restapi.authentication.password_file: cannot ")
        assert error.value.detail.endswith(f" {secret}: {reason}")


@pytest.mark.parametrize("in_file", ["password", "password_file"])
def test_both_forms_at_once_are_refused(secret, in_file):
    both = {"password": "s3cret", "password_file": str(secret)}
    path = written(secret, superuser(**{in_file: both.pop(in_file)}))
    with pytest.raises(ConfigError) as error:
        local.read(path, {f"PGCTL_SUPERUSER_{name.upper()}": value for name, value in both.items()})
    assert f"superuser.password_file: names {secret}, and" in error.value.detail and "s3cret" not in str(error.value)


def test_a_command_does_not_need_the_files_of_the_agent(secret):
    gone = {"username": "a", "password_file": "/no/such/file"}
    own = {"username": "b", "password_file": str(secret)}
    change = {"restapi": {"authentication": gone, "reader": gone}, "ctl": {"authentication": own}, **superuser(**gone)}
    found = load.load_ctl(written(secret, change), environment={})
    assert found.ctl.password == "s3cret" and "superuser.password_file: cannot read /no/such/file" in found.superuser_problem


def test_a_url_replaces_the_password_in_either_form(secret):
    def password(option, url):
        path = written(secret, {"etcd3": {"username": "u", **option}})
        return load.load_ctl(path, url, environment={}).store.options["password"]

    assert password({"password_file": str(secret)}, "etcd3://other") == "s3cret"
    assert password({"password_file": str(secret)}, "etcd3://u:typed@other") == "typed"
    assert password({"password": "p"}, f"etcd3://other?password_file={secret}") == "s3cret"


def test_the_pooler_gets_the_password_from_the_file(secret):
    assert proxy_host._read_superuser(superuser(password_file=str(secret))["postgresql"]) == ("postgres", "s3cret")
    with pytest.raises(ConfigError, match=r"superuser\.password_file: cannot read"):
        proxy_host._read_superuser(superuser(password_file=f"{secret}.gone")["postgresql"])
