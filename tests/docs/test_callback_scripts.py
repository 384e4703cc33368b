"""The script on the page about callbacks does what the page says, as it stands there."""

import re
import subprocess
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "callbacks.md"

OWN_NETWORK = ["unshare", "--map-root-user", "--net"]


def command(path: Path, text: str) -> Path:
    path.write_text(text)
    path.chmod(0o755)
    return path


@pytest.mark.skipif(
    subprocess.run([*OWN_NETWORK, "ip", "link", "add", "eth0", "type", "veth"], capture_output=True, check=False).returncode
    != 0,
    reason="needs a user who may make a network of his own, and ip",
)
@pytest.mark.needs("ip")
def test_the_virtual_address_is_where_the_primary_is(tmp_path: Path) -> None:
    (text,) = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    script = command(tmp_path / "virtual-address.sh", text)
    command(tmp_path / "sudo", f'#!/bin/sh\necho "$*" >>{tmp_path}/as-root\nname=${{1##*/}}; shift; exec "$name" "$@"\n')
    command(tmp_path / "arping", '#!/bin/sh\necho "$*"\n')
    calls = ("on_start replica", "on_role_change primary", "on_start primary", "on_stop primary", "on_stop demoted",
             "on_start primary", "on_role_change demoted", "on_role_change primary", "on_role_change replica")  # fmt: skip
    life = "".join(
        f"echo; echo '{call}'; {script} {call} prod || exit 1; ip -o -4 address show dev eth0\n" for call in calls
    )
    made = f"PATH={tmp_path}:$PATH; ip link add eth0 type veth; ip link set eth0 up\n{life}"
    done = subprocess.run([*OWN_NETWORK, "sh", "-c", made], capture_output=True, text=True, check=False)
    assert done.returncode == 0 and done.stderr == ""
    steps = [step.partition("\n") for step in done.stdout.strip().split("\n\n")]
    holds = [call for call, _, rest in steps if "192.0.2.10/24" in rest]
    assert [call for call, _, _ in steps] == list(calls)
    assert holds == ["on_role_change primary", "on_start primary", "on_start primary", "on_role_change primary"]
    allowed_by_sudoers = re.findall(r"NOPASSWD: (.*)", PAGE.read_text())
    assert set((tmp_path / "as-root").read_text().splitlines()) == set(allowed_by_sudoers)


def test_sudo_allows_the_arping_that_the_script_calls() -> None:
    """Debian has two: /usr/bin/arping of iputils-arping, and /usr/sbin/arping, whose options differ."""
    assert re.findall(r"\S*/arping\b", PAGE.read_text()) == ["/usr/bin/arping"] * 2
