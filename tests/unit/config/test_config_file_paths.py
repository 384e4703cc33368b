"""`~` and relative paths in a configuration file."""

from pgctl.config import load

FILE = """\
ctl: {cacert: ~/ca.crt, certfile: beside, keyfile: both}
etcd3: {cert: nowhere}
postgresql: {data_dir: beside, authentication: {superuser: {sslkey: beside, password: ~/x}}}
tags: {key: beside}
"""


def test_paths_are_found_at_home_and_beside_the_file(tmp_path, monkeypatch) -> None:
    (tmp_path / "conf").mkdir()
    for name in "conf/beside", "conf/both", "both":
        (tmp_path / name).touch()
    (tmp_path / "conf/pgctl.yaml").write_text(FILE)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    beside = f"{tmp_path}/conf/beside"
    for path in "~/conf/pgctl.yaml", "conf/pgctl.yaml", "conf":
        assert load.ctl_document(path, {})[0] == {
            "ctl": {"cacert": f"{tmp_path}/ca.crt", "certfile": beside, "keyfile": "both"},
            "etcd3": {"cert": "nowhere"},
            "postgresql": {"data_dir": "beside", "authentication": {"superuser": {"sslkey": beside, "password": "~/x"}}},
            "tags": {"key": "beside"},
        }
