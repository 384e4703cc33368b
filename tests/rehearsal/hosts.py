"""The hosts of scripts/hosts.sh, and a person at their terminals."""

import fcntl
import os
import pty
import re
import select
import shlex
import struct
import subprocess
import termios
import time

from tests.hosts.shell import PATIENCE, Failed
from tests.rehearsal.pages import NUMBERS, ROOT

_SCRIPT = str(ROOT / "scripts/hosts.sh")
_COLUMNS = 100

# What a provider's image has: names, a CA that signs for S3 and the webhook, an archive for apt, and sudo.
_IMAGE = """
grep -vw "$(hostname)" /srv/names >>/etc/hosts
mkdir -p /etc/ssl/certs /etc/cron.d && cat /srv/example.crt >>/etc/ssl/certs/ca-certificates.crt
ln -sf /etc/ssl/certs/ca-certificates.crt /usr/lib/ssl/cert.pem
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/unsafe-io
echo 'deb [trusted=yes] file:/srv/archive/production ./' >/etc/apt/sources.list
apt-get -qq update && apt-get -qq install sudo && cp /srv/pgctl*.deb .
"""


def _number(host):
    return str(NUMBERS[host])


def control(verb, host):
    """`crash`, `power` or `wipe`."""
    subprocess.run([_SCRIPT, verb, _number(host)], check=True)


def attempt(host, command):
    """Without a terminal, as from cron. Returns the status and all output."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run([_SCRIPT, "on", _number(host), command], **pipes, text=True, timeout=PATIENCE, check=False)
    return done.returncode, done.stdout


def run(host, command):
    status, output = attempt(host, command)
    if status:
        raise Failed(f"{host}# {command}\n{output}")
    return output


def sql(host, statements, database="shop"):
    psql = "psql -qXAt -h /var/run/postgresql,/tmp"  # the second is that of the archive's later major version
    return run(host, f"cd / && runuser -u postgres -- {psql} {database} -c {shlex.quote(statements)}").strip()


def prepare(host):
    run(host, f"sed -i s/$(hostname)/{host}/ /etc/hostname /etc/hosts && hostname {host}")
    run(host, f"set -e{_IMAGE}")


def publish(host, part):
    """Apt finds that part of the archive from now on."""
    run(host, f"echo 'deb [trusted=yes] file:/srv/archive/{part} ./' >>/etc/apt/sources.list && apt-get -qq update")


def type_in(host, command, answers):
    """Runs it on a terminal, and answers its questions by the patterns in `answers`. Returns the status and the screen."""
    outer, inner = pty.openpty()
    fcntl.ioctl(inner, termios.TIOCSWINSZ, struct.pack("HHHH", 500, _COLUMNS, 0, 0))
    line = f"DEBIAN_FRONTEND=noninteractive NO_COLOR=1 PAGER=cat exec bash -o pipefail -c {shlex.quote(command)}"
    words = ["setsid", "--ctty", "--wait", _SCRIPT, "on", _number(host), line]
    process = subprocess.Popen(words, stdin=inner, stdout=inner, stderr=inner, env=os.environ | {"TERM": "dumb"})
    os.close(inner)
    screen, answered, deadline = b"", 0, time.monotonic() + PATIENCE
    try:
        while (chunk := _read(outer)) != b"":
            screen += chunk or b""
            question = screen[answered:].rpartition(b"\n")[2].decode(errors="replace")
            answer = next((each for pattern, each in answers.items() if re.search(f"{pattern} $", question)), None)
            if chunk is None and answer is not None:
                os.write(outer, f"{answer}\n".encode())
                answered = len(screen)
            if time.monotonic() > deadline:
                raise Failed(f"{host}# {command}\n{_text(screen)}\n... has not ended after {PATIENCE} s")
    finally:
        os.close(outer)  # hangs up
    return process.wait(PATIENCE), _text(screen)


def _read(terminal):
    """None while it is quiet, and nothing at its end."""
    try:
        return os.read(terminal, 65536) if select.select([terminal], [], [], 0.1)[0] else None
    except OSError:
        return b""


def _text(screen):
    lines = re.sub(r"\x1b(\[[0-9;?]*[A-Za-z]|[78])", "", screen.decode(errors="replace")).split("\n")
    return "\n".join(line.rstrip("\r").rpartition("\r")[2].rstrip() for line in lines).strip("\n")
