"""`pgctl-agent --validate-config` on a host that is still being prepared."""

import pytest

from pgctl.agent import program

AGENT = """\
scope: prod
name: a
restapi: {{listen: '127.0.0.1:8008', connect_address: 'a.example:8008', authentication: {{username: u, password: p}}}}
postgresql:
  listen: 127.0.0.1:5432
  connect_address: a.example:5432
  data_dir: {place}/data
  bin_dir: {bin_dir}
  authentication: {{superuser: {{username: s, password: p}}, replication: {{username: r, password: p}}}}
"""
SECTIONS = {
    "etcd3": "{host: '127.0.0.1:9', protocol: https, cacert: FILE}",
    "etcd": "{host: '127.0.0.1:9', protocol: https, cert: FILE, key: FILE}",
    "consul": "{host: '127.0.0.1:9', scheme: https, cacert: FILE}",
    "zookeeper": "{hosts: ['127.0.0.1:9'], use_ssl: true, cacert: FILE}",
    "kubernetes": "{labels: {a: b}, kubeconfig: FILE}",
}


@pytest.fixture
def validate(tmp_path, newest_bindir, capsys):
    def run(kind):
        file, section = tmp_path / "pgctl.yaml", SECTIONS[kind].replace("FILE", f"{tmp_path}/named")
        file.write_text(AGENT.format(place=tmp_path, bin_dir=newest_bindir) + f"{kind}: {section}\n")
        return program.validate(str(file), {}, listen_ports=False), capsys.readouterr().err

    return run


@pytest.mark.parametrize("kind", SECTIONS)
def test_a_file_of_the_dcs_that_is_not_copied_yet_is_a_warning(validate, tmp_path, kind):
    code, said = validate(kind)
    assert code == 0 and f"warning: {kind}: was not tried, because {tmp_path}/named cannot be read" in said, said


def test_a_file_of_the_dcs_that_is_no_certificate_is_an_error(validate, tmp_path):
    (tmp_path / "named").write_text("nonsense\n")
    code, said = validate("etcd3")
    assert code == 1 and "error: etcd3: cannot be used" in said
