"""The command on the page about an own DCS makes the configuration of a new member."""

import re
import subprocess
from pathlib import Path

import yaml

from pgctl.config import sample

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "own-dcs.md").read_text()


def test_the_new_member_has_a_name_and_addresses_of_its_own_and_no_bootstrap_and_all_else_alike(tmp_path: Path) -> None:
    (commands,) = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
    old = tmp_path / "pgctl.yaml"
    old.write_text(sample.sample(new_password=lambda: "secret"))
    subprocess.run(["sh", "-euc", commands.replace("/etc/pgctl/pgctl.yaml", str(old))], cwd=tmp_path, check=True)
    made = tmp_path / "node4.yaml"
    before, after = yaml.safe_load(old.read_text()), yaml.safe_load(made.read_text())
    assert made.stat().st_mode & 0o077 == 0
    before["name"] = "node4"
    del before["bootstrap"]
    for section, port in ("restapi", 8008), ("postgresql", 5432):
        before[section] |= dict.fromkeys(("listen", "connect_address"), f"192.0.2.4:{port}")
    assert after == before
