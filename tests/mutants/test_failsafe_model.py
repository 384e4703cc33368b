"""spin finds no violation in the model `failsafe.pml`, and finds one if any condition of the proofs is left out."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.needs("spin", "gcc", "as")
MODEL = Path(__file__).with_name("failsafe.pml")
SCENARIO_OF = {
    "boot_leaves_member_bound": "settings_change",
    "boot_waits_for_published_ttl": "settings_change",
    "leader_asks_for_published_ttl": "settings_change",
    "lowered_ttl_counts_at_once": "settings_change",
    "predecessors_server_is_asked": "fence_is_lost",
    "silence_after_pause_proves_nothing": "fence_is_lost",
}
"""The other conditions are needed when the members change."""


def names(kind):
    """Returns the names that the model declares as that `mtype`."""
    declaration = re.search(rf"mtype:{kind} = {{(.*?)}}", MODEL.read_text(), re.DOTALL)
    return re.findall(r"^ +(\w+)", declaration[1], re.MULTILINE)


def verify(directory, scenario, without, *compiler_options):
    """Builds the verifier, and returns its report."""

    def run(*command):
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    shutil.copy(MODEL, directory)
    run("spin", f"-DSCENARIO={scenario}", f"-DWITHOUT={without}", "-a", MODEL.name)
    run("gcc", "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=1500", *compiler_options, "-o", "pan", "pan.c")
    return run("./pan", "-m2000000", "-w23")


@pytest.mark.parametrize("scenario", names("Scenario"))
def test_the_invariants_hold_in_every_state(tmp_path, scenario):
    report = verify(tmp_path, scenario, "nothing", "-O1")
    assert "errors: 0" in report, report
    assert "Search not completed" not in report and "max search depth too small" not in report, report


@pytest.mark.parametrize("condition", [name for name in names("Condition") if name != "nothing"])
def test_an_invariant_fails_without_the_condition(tmp_path, condition):
    report = verify(tmp_path, SCENARIO_OF.get(condition, "members_change"), condition, "-O0", "-DBFS")
    assert "pan:1: assertion violated" in report, report
