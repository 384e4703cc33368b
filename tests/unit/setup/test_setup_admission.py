"""Who is let in by a token, and what it gets: with real certificates, which OpenSSL verifies, and the DCS of the tests."""

import subprocess
import time
from dataclasses import replace

import pytest

from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored import join_tokens
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.rest import certificates
from pgctl.setup import operations
from pgctl.setup.certificates import admission, ca, renewal
from pgctl.setup.files import configuration
from pgctl.setup.system import host
from pgctl.setup.system.steps import File
from tests.unit.setup.examples import MEMBER
from tests.unit.setup.first_host import SECRET, FirstHost


@pytest.fixture
def first(tmp_path):
    return FirstHost(tmp_path)


def test_a_token_names_the_ca_and_brings_all_that_a_member_needs(first, tmp_path):
    fingerprint, secret = join_tokens.read_token(first.token)
    answer = first.ask(secret=secret)
    assert ca.fingerprint(answer.authority).startswith(fingerprint)
    (tmp_path / "ca").write_text(answer.authority)
    (tmp_path / "crt").write_text(answer.certificate)
    checks = ["-purpose", "sslclient", "-verify_ip", "192.0.2.2", "-verify_hostname", "db2"]
    subprocess.run(["openssl", "verify", "-x509_strict", "-CAfile", tmp_path / "ca", *checks, tmp_path / "crt"], check=True)
    assert answer.certificate.partition("-----END CERTIFICATE-----\n")[2] == answer.authority
    assert answer.authority_key == host.text_of(first.layout.ca_key)
    assert "password: secret" in answer.configuration
    assert configuration.store_hosts(host.text_of(first.layout.configuration)) == ("192.0.2.1:2379", "192.0.2.2:2379")
    assert operations.JOIN.read_answer(join_tokens.json_values.dump(answer._asdict())) == answer


def test_a_witness_gets_no_key_of_the_ca_and_no_password(first):
    answer = first.ask(witness=True)
    assert answer.authority_key == "" and "secret" not in answer.configuration
    document = configuration.section(answer.configuration, "etcd3")
    assert document["hosts"] == ["192.0.2.1:2379"] and document["cert"] == first.layout.certificate
    assert configuration.scope_and_name(answer.configuration) == ("prod", "db2")
    assert operations.JOIN.read_answer(join_tokens.json_values.dump(answer._asdict())) == answer


def test_it_counts_once_but_its_host_may_ask_again(first):
    first.ask()
    first.ask()
    with pytest.raises(RequestRefused, match="was used by db2, and is valid only once"):
        first.ask("db3")


def test_it_counts_for_an_hour_and_can_be_taken_back(first):
    with pytest.raises(RequestRefused, match="is not known"):
        first.ask(secret="6" * 32)
    first.clock.ahead = join_tokens.LIFETIME + 1
    with pytest.raises(RequestRefused, match="has expired"):
        first.ask()
    first.clock.ahead = 0.0
    first.store.write_tokens((), expect=None, budget=Seconds(1))
    with pytest.raises(RequestRefused, match="was revoked"):
        first.ask()


def test_the_dcs_has_no_secret(first):
    (token,), _ = first.store.read_tokens(budget=Seconds(1))
    assert SECRET not in join_tokens.write_tokens([token]) and token.id == ca.digest(SECRET)[:8]


def test_a_clock_that_is_a_day_off_is_told_and_costs_no_token(first):
    with pytest.raises(RequestRefused, match=r"the clock of db2 is .* ahead of that of the cluster: set the one"):
        first.ask(time=first.clock.wall() + 86400)
    first.ask()


@pytest.mark.parametrize(
    "wrong",
    [{"name": "db2,DNS:bank.example"}, {"name": "a\nb"}, {"address": "db2"}, {"address": "::1\nbasicConstraints=CA:TRUE"}],
)
def test_nothing_else_gets_into_a_certificate(first, wrong):
    with pytest.raises(RequestRefused):
        first.ask(**wrong)


@pytest.mark.parametrize(
    "request_text", ["", "-----BEGIN CERTIFICATE REQUEST-----\nMAMCAQE=\n-----END CERTIFICATE REQUEST-----\n"]
)
def test_a_malformed_request_is_an_error(first, request_text):
    with pytest.raises(PgctlError, match="cannot sign the certificate of db2"):
        first.ask(certificate=request_text)


def test_a_key_that_is_not_the_cas_signs_nothing(first):
    host.Worker(first.layout).run([File(first.layout.ca_key, host.text_of(first.layout.key))])
    with pytest.raises(PgctlError, match="does not match its certificate"):
        first.ask()


def test_a_cluster_without_a_ca_lets_nobody_in(first, tmp_path):
    first.own = first.own._replace(rest=replace(first.own.rest, cafile=str(tmp_path / "ca.crt")))
    with pytest.raises(RequestRefused, match="db1 lets no host join"):
        first.ask()


def test_with_a_dcs_elsewhere_there_is_nothing_to_be_a_witness_for(first):
    text = host.text_of(first.layout.configuration).replace(f"cacert: {first.layout.ca_certificate}\n  cert:", "cert:")
    host.Worker(first.layout).run([File(first.layout.configuration, text)])
    with pytest.raises(RequestRefused, match="has no use for a witness"):
        first.ask(witness=True)
    assert first.ask().configuration == text == host.text_of(first.layout.configuration)


def days_left(path):
    return [(end.timestamp() - time.time()) / 86400 for end in certificates.expiry_times(host.text_of(path))]


def test_a_certificate_is_renewed_before_it_ends_and_not_earlier(first):
    layout, now = first.layout, first.clock.wall()
    assert renewal.has_ca(first.own) and not renewal.renew(first.own, now)
    assert days_left(layout.certificate)[0] > 700
    texts = map(host.text_of, (layout.request, layout.ca_certificate, layout.ca_key))
    short = ca.sign(*texts, name="db1", address="192.0.2.1", now=now - 799.5 * 86400)
    host.Worker(layout).run([File(layout.certificate, short, 0o644)])
    assert days_left(layout.certificate)[0] < 1
    assert renewal.renew(first.own, now) and not renewal.renew(first.own, now)
    assert days_left(layout.certificate)[0] > 700
    checks = ["-purpose", "sslserver", "-verify_ip", "192.0.2.1", "-verify_hostname", "db1"]
    subprocess.run(
        ["openssl", "verify", "-x509_strict", "-CAfile", layout.ca_certificate, *checks, layout.certificate], check=True
    )
    key = host.run(["openssl", "pkey", "-in", layout.key, "-pubout"])
    assert host.run(["openssl", "x509", "-in", layout.certificate, "-pubkey", "-noout"]) == key


def test_a_certificate_from_a_clock_that_was_ahead_is_renewed_and_a_clock_behind_replaces_none(first):
    now = first.clock.wall()
    assert renewal.renew(first.own, now + 800 * 86400) and days_left(first.layout.certificate)[0] > 1500
    assert renewal.renew(first.own, now) and not renewal.renew(first.own, now - 60)
    with pytest.raises(PgctlError, match="not valid by the clock of this host"):
        renewal.renew(first.own, now - 900 * 86400)
    assert 700 < days_left(first.layout.certificate)[0] < 825


def test_without_the_cas_key_nothing_is_renewed(first):
    assert not renewal.has_ca(first.own._replace(rest=replace(first.own.rest, certfile="/etc/ssl/own.crt")))
    assert days_left(first.layout.ca_certificate)[0] > 36000


def test_a_witness_has_no_agent_and_keeps_its_certificate(first, tmp_path):
    (tmp_path / "crt").write_text(first.ask(witness=True).certificate)
    (tmp_path / "server").write_text(first.ask().certificate)
    assert days_left(tmp_path / "crt")[0] > 36000 and days_left(tmp_path / "server")[0] < 825


def test_a_dry_run_tells_what_a_host_needs_and_no_secret_and_leaves_the_token(first):
    parameters = {"shared_buffers": "8GB", "archive_command": "push --password sesame"}
    settings = {"postgresql": {"parameters": parameters}, "proxy": {"hosts": {"db1": "192.0.2.1"}, "pooler": True}}
    settings["postgresql"]["backup_repository"] = "/backups"
    first.store.write_config(settings, expect=None, budget=Seconds(5))
    etcd = (EtcdStatus("db1", "", version="3.5.16"),)
    needs = admission.read_needs(first.admission.tell_needs(admission.Inquiry(SECRET), first.own, lambda: etcd))
    assert (needs.data_dir, needs.bin_dir, needs.etcd, needs.etcd_members) == (MEMBER.data_dir, MEMBER.bin_dir, True, etcd)
    assert needs.parameters == {"shared_buffers": "8GB"} and needs.proxy.pooler and needs.backups
    first.ask()
    for secret, why in ((SECRET, "valid only once"), ("6" * 32, "not known")):
        with pytest.raises(RequestRefused, match=why):
            first.admission.tell_needs(admission.Inquiry(secret), first.own, lambda: etcd)
