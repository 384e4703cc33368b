"""What `backup enable` and `setup --from-backup` are told about a repository."""

import pytest

from pgctl.backup.cli import questions
from pgctl.backup.kinds import RepositoryOptions
from pgctl.primitives.errors import UsageError

NOTHING = RepositoryOptions()


@pytest.fixture
def given(tmp_path):
    (tmp_path / "secret").write_text("hush\n")
    return NOTHING._replace(endpoint="https://s3.example:9000/", key_id="id", secret_file=str(tmp_path / "secret"))


def test_a_server_of_ones_own_is_addressed_by_path(given):
    options = questions.read_repository("s3://b/p", given, "").options
    found = [options[f"repo1-{name}"] for name in ("s3-endpoint", "storage-port", "s3-uri-style", "s3-key-secret")]
    assert found == ["s3.example", "9000", "path", "hush"]


@pytest.mark.parametrize("saved", [b"open sesame", b"\xef\xbb\xbfopen sesame\r\n", "open sesame\r\n\r\n".encode("utf-16")])
def test_a_passphrase_is_read_as_editors_save_it(tmp_path, saved):
    (tmp_path / "file").write_bytes(saved)
    assert (
        questions.read_repository("/r", NOTHING._replace(passphrase_file=str(tmp_path / "file")), "").passphrase
        == "open sesame"
    )


@pytest.mark.parametrize("text", ["", "one\nrepo1-path=/elsewhere"])
def test_a_secret_is_one_line(given, tmp_path, text):
    (tmp_path / "secret").write_text(text)
    with pytest.raises(UsageError, match="one line"):
        questions.read_repository("s3://b/p", given, "")


def test_what_does_not_go_together(given):
    with pytest.raises(UsageError, match="is a directory"):
        questions.read_repository("/r", given, "")
    with pytest.raises(UsageError, match="not an S3 server"):
        questions.read_repository("s3://b", given._replace(endpoint="http://s3.example"), "")
    with pytest.raises(UsageError, match="no certificate"):
        questions.read_repository("s3://b", given._replace(ca_file=given.secret_file), "")


def test_a_temporary_key_serves_a_restore_and_no_archiving(given, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "t" * 2000)
    assert "repo1-s3-token" not in questions.read_repository("s3://b", given, "").options, "it does not go with --key-id"
    assert (
        questions.read_repository("s3://b", given._replace(key_id=None), "", needs_permanent_keys=False).options[
            "repo1-s3-token"
        ]
        == "t" * 2000
    )
    with pytest.raises(UsageError, match="temporary"):
        questions.read_repository("s3://b", given._replace(key_id=None), "")
