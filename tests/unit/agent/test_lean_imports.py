"""The agent keeps no docstrings, and dropping them changes no value that its code or a library's uses."""

import subprocess
import sys

CHECK = """
import dis
from pgctl.agent import main
from pgctl.agent.system import lean_imports

def checked_strip(function, strip=lean_imports._strip):
    code = function.__code__
    strip(function)
    if function.__code__ is not code:
        assert not any(each.opcode in dis.hasconst and each.arg == 0 for each in dis.get_instructions(code)), function

lean_imports._strip = checked_strip
assert main.main() == 0

from pgctl.agent import program
from pgctl.setup import x509

assert not program.write_private.__doc__ and not program.write_private.__annotations__
assert program.Arguments.__annotations__, "the codecs read those of classes"
assert x509.sign.__doc__, "later imports are left alone"
"""


def test_the_agent_drops_only_what_it_never_reads():
    done = subprocess.run([sys.executable, "-c", CHECK, "rules"], capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "lead.90" in done.stdout, done.stderr
