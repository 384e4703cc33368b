"""The scripts on the page about callbacks do what the page says, as they stand there."""

import http.server
import re
import subprocess
import threading
from pathlib import Path
from urllib.parse import parse_qs

import pytest

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "callbacks.md"

OWN_NETWORK = ["unshare", "--map-root-user", "--net"]


def write(name: str, directory: Path, **changes: str) -> Path:
    """The script of that name as a file, with places of the page's replaced by the test's."""
    (text,) = (block for block in re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL) if f"\n# {name} " in block)
    for place, ours in changes.items():
        assert place in text
        text = text.replace(place, ours)
    return command(directory / name, text)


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
    script = write("virtual-address.sh", tmp_path)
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


@pytest.mark.needs("curl")
def test_a_notification_tells_who_leads(tmp_path: Path) -> None:
    told: list[str] = []

    class Chat(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            told.extend(parse_qs(body)["text"])
            self.send_response(200)
            self.end_headers()

        def log_message(self, *arguments: object) -> None:
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Chat) as chat:
        threading.Thread(target=chat.serve_forever, daemon=True).start()
        ours = {"https://chat.example.org": f"http://127.0.0.1:{chat.server_port}"}
        script = write("notify.sh", tmp_path, **ours)
        for call in ("on_role_change primary", "on_start replica"):
            subprocess.run([script, *call.split(), "prod"], check=True, capture_output=True)
        chat.shutdown()
    (text,) = told
    assert text.startswith("prod: the server on ") and text.endswith(" is primary (on_role_change)")
