"""Changes of the CA and the passwords in hosts' files. Whether a certificate is accepted is openssl's verdict."""

import shutil
import subprocess
import time
from itertools import product
from pathlib import Path

import pytest

from pgctl.config.layout import Layout
from pgctl.model.settings.pair_setting import Address, Pair
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.rest import certificates
from pgctl.setup.certificates import ca, renewal
from pgctl.setup.cli.rotation import Rotation
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.files.configuration import Member
from pgctl.setup.rotation import authority, passwords, progress, succession
from pgctl.setup.rotation.progress import Progress
from pgctl.setup.system import host

IS_CA = "basicConstraints=critical,CA:TRUE{}\nkeyUsage=critical,keyCertSign\n"
EC = "ec -pkeyopt ec_paramgen_curve:P-256"


def read(path):
    return Path(path).read_text()


def accepts(trusted, layout):
    words = ["openssl", "verify", "-x509_strict", "-CAfile", trusted, "-untrusted", layout.certificate]
    return subprocess.run([*words, layout.certificate], capture_output=True).returncode == 0


def openssl(directory, words):
    subprocess.run(["openssl", *words.split()], cwd=directory, check=True, capture_output=True)


def organisation(directory, name, issuer=None, extensions=None, days=900, key=EC):
    """Returns its key, and its certificate followed by that of the issuer."""
    (directory / "ext").write_text(extensions or IS_CA.format(""))
    openssl(directory, f"req -new -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out csr")
    by = f"-CA {issuer}.crt -CAkey {issuer}.key" if issuer else f"-key {name}.key"
    openssl(directory, f"x509 -req -in csr {by} -days {days} -extfile ext -out {name}.crt")
    return read(directory / f"{name}.key"), "".join(read(directory / f"{each}.crt") for each in (name, issuer) if each)


@pytest.fixture
def hosts(tmp_path):
    one, two = Layout(str(tmp_path / "db1")), Layout(str(tmp_path / "db2"))
    host.Worker(one).run([ca.create(one)])
    shutil.copytree(one.directory, two.directory)
    for number, each in enumerate((one, two), start=1):
        host.Worker(each).run(ca.certify(each, f"db{number}", f"192.0.2.{number}", also=["db.example.org"]))
        Path(each.etcd).touch()
    shutil.copy(one.ca_certificate, tmp_path / "old.crt")
    return one, two


def successor(layout, given=None):
    now = time.time()
    if given:
        succession.check(*given, now)
    return succession.new_key_file(*(given or succession.new_ca(now)), read(layout.ca_certificate), read(layout.ca_key), now)


def take(layout, key, replaces=None):
    authority.take(layout, Path(layout.directory).name, key, replaces, time.time())


def change(hosts, given=None):
    """After each step every host accepts every other."""
    key = successor(hosts[0], given)
    for step, layout in product((lambda each: take(each, key), authority.drop_previous), hosts):
        step(layout)
        certificate = read(layout.certificate)
        step(layout)
        assert read(layout.certificate) == certificate
        assert authority.read_progress(layout).pending
        assert all(accepts(one.ca_certificate, other) for one, other in product(hosts, hosts))
    for layout in hosts:
        Path(layout.etcd_changed).unlink()  # as the start of etcd does
        assert not authority.read_progress(layout).pending


def test_clients_with_the_previous_ca_keep_working_and_the_members_drop_it(hosts, tmp_path):
    stolen = Layout(str(shutil.copytree(hosts[1].directory, tmp_path / "stolen")))
    change(hosts)
    assert accepts(tmp_path / "old.crt", hosts[0]) and not accepts(hosts[0].ca_certificate, stolen)
    assert set(ca.names_in(read(hosts[1].certificate))) == set(ca.names_in(read(stolen.certificate)))
    shutil.copy(hosts[0].ca_certificate, tmp_path / "second.crt")
    change(hosts)
    assert accepts(tmp_path / "second.crt", hosts[0]) and not accepts(tmp_path / "old.crt", hosts[0])


@pytest.mark.parametrize(("limit", "key"), [("", "rsa:2048"), (",pathlen:0", EC)])
def test_the_root_of_an_organisation(hosts, tmp_path, limit, key):
    given = organisation(tmp_path, "root", extensions=IS_CA.format(limit), key=key)
    assert authority.read_progress(hosts[0]).mark != ca.mark(given[1])
    change(hosts, given)
    assert accepts(tmp_path / "root.crt", hosts[0]) and accepts(tmp_path / "old.crt", hosts[0])
    assert authority.read_progress(hosts[0]).mark == ca.mark(given[1])
    change(hosts)


def test_with_an_intermediate_clients_trust_the_root_and_members_do_not(hosts, tmp_path):
    organisation(tmp_path, "root")
    for name in ("first", "second"):
        shutil.copy(hosts[0].ca_certificate, tmp_path / "previous.crt")
        change(hosts, organisation(tmp_path, name, "root", IS_CA.format(",pathlen:0")))
        assert accepts(tmp_path / "root.crt", hosts[0]) and accepts(tmp_path / "previous.crt", hosts[0])
    stranger = Layout(str(tmp_path))
    organisation(tmp_path, "host", "root", "extendedKeyUsage=clientAuth")
    assert accepts(tmp_path / "root.crt", stranger) and not accepts(hosts[0].ca_certificate, stranger)


def test_a_change_that_leaves_the_root_of_an_organisation_is_recognized(hosts, tmp_path):
    def abandoned(chain=""):
        return succession.abandoned_root(read(hosts[0].ca_key), chain)

    assert abandoned() is None
    organisation(tmp_path, "root")
    change(hosts, organisation(tmp_path, "first", "root"))
    assert abandoned(organisation(tmp_path, "second", "root")[1]) is None
    assert abandoned() == abandoned(organisation(tmp_path, "other")[1]) == "CN=root"
    change(hosts)
    assert not accepts(tmp_path / "root.crt", hosts[0]) and abandoned() is None


def test_a_ca_whose_certificate_is_extended_keeps_its_key(hosts, tmp_path):
    key, _ = organisation(tmp_path, "root", days=90)
    change(hosts, (key, read(tmp_path / "root.crt")))
    openssl(tmp_path, "x509 -in root.crt -key root.key -days 900 -out longer.crt")
    longer = read(tmp_path / "longer.crt")
    assert authority.read_progress(hosts[0]).mark != ca.mark(longer)
    change(hosts, (key, longer))
    assert read(hosts[0].ca_certificate) == longer


def test_a_ca_that_cannot_serve_is_refused_and_nothing_changes(hosts, tmp_path):
    key, root = organisation(tmp_path, "root")
    below, chain = organisation(tmp_path, "below", "root")
    openssl(tmp_path, "pkey -in root.key -aes128 -passout pass:secret -out locked.key")
    narrow = IS_CA.format("") + "nameConstraints=critical,permitted;DNS:example.org"
    before = {path: path.read_text() for path in Path(hosts[0].directory).iterdir()}
    for given, words in (
        ((key, key), "has no certificate"),
        ((root, root), "no unencrypted key"),
        ((read(tmp_path / "locked.key"), root), "no unencrypted key"),
        ((key, chain), "not the key of the first"),
        ((key, root.replace("MII", "AAA", 1)), "cannot compare"),
        ((below, certificates.split(chain)[0]), 'issuer of "CN=below" does not follow'),
        (organisation(tmp_path, "server", "root", "basicConstraints=CA:FALSE"), "may not sign"),
        (organisation(tmp_path, "short", days=20), "is valid from"),
        (organisation(tmp_path, "narrow", extensions=narrow), "members would refuse"),
        (organisation(tmp_path, "narrower", "root", narrow), "members would refuse"),
    ):
        with pytest.raises(PgctlError, match=words):
            take(hosts[0], successor(hosts[0], given))
    assert before == {path: path.read_text() for path in Path(hosts[0].directory).iterdir()}


def test_a_host_that_stopped_after_its_first_file_continues(hosts):
    key = successor(hosts[0])
    Path(hosts[0].ca_key).write_text(key)
    assert (
        progress.source_of_unfinished_change(
            {"db1": authority.read_progress(hosts[0]), "db2": authority.read_progress(hosts[1])}
        )
        == "db1"
    )
    take(hosts[0], key)
    assert accepts(hosts[1].ca_certificate, hosts[0]) and accepts(hosts[0].ca_certificate, hosts[1])


def test_a_ca_that_the_user_has_added_stays(hosts, tmp_path):
    _, own = organisation(tmp_path, "applications")
    Path(hosts[0].ca_certificate).write_text(read(hosts[0].ca_certificate) + own)
    assert not authority.read_progress(hosts[0]).pending
    change(hosts)
    assert read(hosts[0].ca_certificate) == read(hosts[1].ca_certificate) + own


def test_of_two_changes_at_once_only_one_begins(hosts):
    before, first, second = authority.read_progress(hosts[0]).mark, successor(hosts[0]), successor(hosts[0])
    take(hosts[0], first, before)
    with pytest.raises(RequestRefused, match="another change"):
        take(hosts[0], second, before)
    with pytest.raises(RequestRefused, match="another change"):
        progress.check_take(Progress("first"), "second", "before")
    with pytest.raises(RequestRefused, match="db1, db2 are in the middle of different changes"):
        progress.source_of_unfinished_change({"db1": Progress("a", True), "db2": Progress("b", True)})


def test_a_certificate_is_issued_for_the_present_key_and_never_over_one_of_another_ca(hosts, tmp_path, caplog):
    layout = hosts[0]
    shutil.copy(hosts[1].key, layout.key)  # host.csr is now that of another key
    assert "192.0.2.50" in ca.names_in(renewal.ensure_names(layout, "db1", ["192.0.2.50"], time.time()))
    public = host.run(["openssl", "pkey", "-in", layout.key, "-pubout"])
    assert host.run(["openssl", "x509", "-in", layout.certificate, "-pubkey", "-noout"]) == public
    _, foreign = organisation(tmp_path, "foreign")
    Path(layout.certificate).write_text(foreign)
    assert renewal.ensure_names(layout, "db1", ["192.0.2.51"], time.time()) == foreign == read(layout.certificate)
    assert "is not from the CA" in caplog.text


def test_passwords_are_replaced_in_two_steps_and_the_rest_of_the_file_stays():
    member = Member("prod", "db1", "192.0.2.1", 5432, "/data", "/bin")
    text = configuration.agent_file(member, Layout(), lambda: "old")
    numbers = iter(range(9))
    new = passwords.generate(text, lambda: f"new{next(numbers)}")
    both = passwords.with_new(text, new)
    assert [(each.password, each.previous) for each in passwords.accounts(both)] == [(f"new{n}", "old") for n in range(4)]
    assert passwords.with_new(both, new) == both
    after = passwords.without_previous(both)
    assert passwords.with_new(after, new) == after
    assert passwords.without_previous(passwords.with_new(after, passwords.current(text))) == text
    marks, pending = zip(*map(passwords.progress, (text, both, after)), strict=True)
    assert marks[0] != marks[1] == marks[2] and pending == (False, True, False)


def test_an_account_that_is_named_twice_gets_one_password():
    text = yaml_edit.put("restapi:\n  authentication: {username: a, password: 1}\n", ("ctl",), {})
    text = yaml_edit.put(text, ("ctl", "authentication"), {"username": "a", "password": 1})
    numbers = iter("xy")
    changed = passwords.with_new(text, passwords.generate(text, lambda: next(numbers)))
    assert [(each.password, each.previous) for each in passwords.accounts(changed)] == [("x", "1")] * 2


@pytest.mark.parametrize(
    ("name", "partners", "ending"),
    [
        ("b", ["dr1"], "pgctl forget b."),
        ("dr2", ["dr1", "dr2"], "`pgctl forget dr2` on another member of dr."),
        ("dr1", ["dr1"], "run `pgctl unpair`."),
    ],
)
def test_only_its_own_cluster_is_advised_to_forget_a_host(name, partners, ending):
    change = object.__new__(Rotation)
    pair = Pair("id", "dr", first=True, members=dict.fromkeys(partners, Address()))
    change.cluster = Cluster("prod", settings=Settings(pair=pair))
    change._partner_voters = ()
    assert change._lost_host_hint(name).endswith(ending)
