"""Plays the manual on hosts, beside the services that its pages take for granted."""

import configparser
import os
import shlex
import shutil
import sys

from tests.hosts.machines import full_package, script
from tests.rehearsal.pages import ROOT

_S3 = "192.0.2.200"
_WEBHOOK = "192.0.2.201"
_NAMES = f"""\
192.0.2.1 db1
192.0.2.2 db2
192.0.2.3 db3
198.51.100.4 old.example
{_S3} s3.example.org
{_WEBHOOK} hooks.example.org
"""


def rehearse(hosts, part=None, count=3):
    """Plays that part of the manual, by default the pages on one cluster. It begins with `count` hosts."""
    hosts.keep = bool(os.environ.get("KEEP"))
    outside = hosts.directory / "outside"
    if outside.exists():
        hosts.take_over(count)
    else:
        boot_with_services(hosts, outside, count)
        if part is None:
            share_checkout(hosts)
        elif part == "second-site":
            hosts.control("serve", "python3", "tests/hosts/wan.py")
    shutil.copy(hosts.package, hosts.shared / "pgctl_0.deb")
    shutil.copy(full_package(hosts.package), hosts.shared / "pgctl-full_0.deb")
    options = f"{'--record' if os.environ.get('RECORD') else ''} {os.environ.get('PLAY', '')}"
    options += f" --part {part}" if part else ""
    # Each of its commands and waits has a deadline.
    assert hosts.spawn(f"{sys.executable} -u -m tests.rehearsal.rehearse {outside} {options}").wait() == 0


def boot_with_services(hosts, outside, count):
    """Boots the manual's hosts, beside an archive for apt, an S3 server and a webhook."""
    rclone = script('need_s3 >&2; echo "$(cache_directory)/rclone"')
    hosts.boot_bare(count, NET="192.0.2", SECOND_NET="198.51.100", IN_MEMORY="1")
    script(f'archive=$(tests/rehearsal/archive.sh); cp -a "$archive" {hosts.shared}')
    (hosts.shared / "names").write_text(_NAMES)
    (outside / "objects/bucket").mkdir(parents=True)
    certificate = hosts.shared / "example.crt"
    key = outside / "key"
    hosts.client.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example.org "
        f"-addext subjectAltName=DNS:s3.example.org,DNS:hooks.example.org -keyout {key} -out {certificate}"
    )
    for address in (_S3, _WEBHOOK):
        hosts.client.run(f"ip address add {address}/24 dev br0")
    s3_options = ("--config=", "--addr", f"{_S3}:443", "--cert", certificate, "--key", key, "--auth-key", "KEY,SECRET")
    hosts.control("serve", rclone, "serve", "s3", *s3_options, outside / "objects")
    hosts.control("serve", "python3", "tests/rehearsal/webhook.py", _WEBHOOK, certificate, key, outside / "alerts")


def share_checkout(hosts):
    """Gives the laptop this checkout, and the wheels that pipx would fetch from PyPI."""
    script(f"git ls-files -z | tar --null -T - -cf {hosts.shared}/checkout.tar")
    project = configparser.ConfigParser()
    project.read(ROOT / "setup.cfg")
    wanted = shlex.join(["pip", "setuptools", "wheel", *project["options"]["install_requires"].split()])
    version = hosts[1].run("python3 --version").split()[1]
    options = f"--only-binary :all: --python-version {version} --dest {hosts.shared}/wheels"
    script(f"{sys.executable} -m pip -qq --disable-pip-version-check download {options} {wanted}")
