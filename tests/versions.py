"""Several versions of PostgreSQL on this host, beside the one that the tests run with."""

import os
import re
import subprocess
from pathlib import Path

from pgctl.postgresql import programs

NEWEST = 19


def side_by_side() -> list[Path]:
    """The binaries of each version that `make services` has put beside the others."""
    return sorted(Path(versions).glob("*/bin")) if (versions := os.environ.get("PGCTL_PG_VERSIONS")) else []


def set_apart() -> list[Path]:
    """The binaries of the newest version, which `make services` keeps where no upgrade finds them."""
    return [Path(f"{versions}-newest")] if (versions := os.environ.get("PGCTL_PG_VERSIONS")) else []


def beside_others(bin_dir: Path) -> Path:
    """The same binaries, by a path beside which an agent finds the later versions."""
    return next((link for link in side_by_side() if link.samefile(bin_dir)), bin_dir)


def later_version(bin_dir: Path | str) -> int:
    """The latest release that is installed where pgctl looks for it; 0 where there is none. Betas may have faults."""
    running = int(re.findall(r"(?<!\d)[12]\d(?!\d)", str(bin_dir))[-1])
    for major in range(NEWEST, running, -1):
        for place in programs.candidate_directories(str(bin_dir), running, major):
            program = Path(place, "postgres")
            if program.exists() and Path(place, "pg_upgrade").exists():
                said = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
                if re.search(r"\) \d+\.\d+", said):
                    return major
    return 0
