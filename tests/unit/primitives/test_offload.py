"""An agent signs and encrypts without keeping `cryptography`, and still does both if no child can do it."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import pgctl
from pgctl.config.layout import Layout
from pgctl.setup.certificates import ca
from pgctl.setup.system import host

AS_AN_AGENT = """
import pathlib, sys, time
from pgctl.agent import program
from pgctl.backup import service
from pgctl.config.layout import Layout
from pgctl.primitives.errors import PgctlError
from pgctl.setup.certificates import ca, renewal
from pgctl.setup.rotation import authority

program.run = lambda *_: 0
program.privileges.enable_protection = lambda: None
program.main()
{trouble}
renewal.ensure_names(Layout("."), "db1", ["db.example"], time.time())
assert not authority.read_progress(Layout(".")).pending
sealed = service.seal(service.Service(dict(name="b\\xfccher")), "pass'\\xe4")
assert service.unseal(sealed, "pass'\\xe4").settings == dict(name="b\\xfccher")
try:
    service.unseal(sealed, "wrong")
except PgctlError as error:
    print(error)
print("cryptography" in sys.modules)
"""
TROUBLES = {
    "none": "",
    "no process starts": "sys.executable = '/nonexistent'",
    "the package was updated": "pathlib.Path('pgctl/__init__.py').write_text('__version__ = \"99\"')",
}


@pytest.mark.parametrize("trouble", TROUBLES)
@pytest.mark.exhaustive
def test_an_agent_loads_cryptography_only_if_no_child_of_its_release_can(tmp_path, trouble):
    layout = Layout(str(tmp_path))
    host.Worker(layout).run([ca.create(layout), *ca.certify(layout, "db1", "192.0.2.1")])
    shutil.copytree(Path(pgctl.__file__).parent, tmp_path / "pgctl")
    command = [sys.executable, "-c", AS_AN_AGENT.format(trouble=TROUBLES[trouble])]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    damaged = "the settings in the repository are damaged: it cannot be decrypted"
    assert done.stdout.splitlines() == [damaged, str(trouble != "none")], done.stderr
    assert {"db.example", "192.0.2.1"} <= set(ca.names_in(host.text_of(layout.certificate)))
