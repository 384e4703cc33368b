"""Plays the manual on the hosts that tests/hosts/test_rehearsal.py has booted, and prints what the clients saw."""

import argparse
import sys
import time
from functools import partial
from pathlib import Path

from tabulate import tabulate

from tests.hosts.shell import Failed
from tests.rehearsal import hosts, memory, pages, procedures, restores, second_site
from tests.rehearsal.procedures import Procedure
from tests.rehearsal.stage import Outcome, Stage

_HEAD = ("procedure", "page", "took", "gap: pooler", "without", "allowed", "rows lost", "alerts", "restored", "result")
_OWN_HOSTS = {"second-site": "standby-clusters.md", "move": "move-a-database.md"}
"""The parts that are played on other hosts than the rest of the manual, with their pages."""


def perform(stage, procedure):
    """Returns its row of the table."""
    name, section, act = procedure
    print(f"\n=== {name}, of {section.page.name}, at {time.strftime('%X')}")
    outcome, result, begun = Outcome(), "ok", time.monotonic()
    try:
        if stage.writers:
            stage.cast()
        history = restores.read_history(stage) if stage.writers else None
        stage.begin()
        act(stage, section)
        stage.judge(section, outcome)
        if stage.noted("passphrase") and restores.read_history(stage) != history:
            outcome.restored = restores.check(stage)
        if max(outcome.gaps, default=0) > section.gap:  # last, so that a busy machine hides no other failure
            raise Failed(f"{max(outcome.gaps):.1f} s without a commit, where the page says {section.gap:g}")
    except Failed as error:
        print(f"FAILED: {error}")
        result = f"FAILED: {str(error).splitlines()[0]}"
    gaps = [""] * (2 - len(outcome.gaps)) + [f"{each:.1f} s" for each in outcome.gaps]
    took, alerts = f"{time.monotonic() - begun:.0f} s", " ".join(outcome.alerts)
    return name, section.page.name, took, *gaps, f"{section.gap:g} s", outcome.lost, alerts, outcome.restored, result


def check_memory():
    """Returns a row of the table."""
    try:
        name = f"memory: {memory.check():.1f} MiB"
    except Failed as error:
        return "memory", *[""] * (len(_HEAD) - 2), f"FAILED: {error}"
    return name, *[""] * (len(_HEAD) - 2), "ok"


def make(sections, stage, _):
    procedures.make_cluster(stage, sections)
    stage.start_clients()
    if hosts.sql("db1", "SELECT timeline_id FROM pg_control_checkpoint()") != "1":
        raise Failed("a server was promoted before the clients began")


def rehearse(stage, making, chosen):
    """Yields rows. After a failure it continues if the cluster can."""
    if stage.noted("ca.crt"):
        stage.start_clients()
    elif making:
        alerts = tuple({alert for section in making for alert in section.alerts})
        whole = pages.Section(making[0].page, "install", alerts=alerts)
        yield perform(stage, Procedure("install and production", whole, partial(make, making)))
        if not stage.writers:
            raise Failed("there is no cluster to continue on")
    for procedure in chosen:
        if procedure.act is procedures.from_backup:  # it replaces the agents that have done the most
            yield check_memory()
        yield (row := perform(stage, procedure))
        if row[-1] != "ok" and procedure is not chosen[-1]:
            stage.recover_from_a_failure()


def plan(part):
    """Returns the class of the stage, the sections that make the cluster, and the procedures of that part."""
    if part is None:
        others = [page for page in pages.pages() if page.name not in (*_OWN_HOSTS.values(), "from-patroni.md")]
        return Stage, procedures.making(), procedures.plan(procedures.ORDER, others)
    own = [page for page in pages.pages() if page.name == _OWN_HOSTS[part]]
    if part == "move":
        return Stage, [], procedures.plan({None: second_site.move}, own)
    return second_site.TwoSites, procedures.making(), procedures.plan(second_site.ORDER, own)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outside", type=Path, help="the directory of the bucket and the alerts")
    parser.add_argument("--record", action="store_true", help="write the output of the commands that worked into the pages")
    parser.add_argument("names", nargs="*", help="by default all")
    parser.add_argument("--part", choices=_OWN_HOSTS, help="by default the pages on one cluster")
    options = parser.parse_intermixed_args()
    new_stage, making, every = plan(options.part)
    names = dict.fromkeys(("install", *(each.name for each in every)))
    if unknown := [name for name in options.names if name not in names]:
        parser.error(f'there is no procedure "{unknown[0]}"; there are: {" ".join(names)}')
    chosen = [each for name in options.names for each in every if each.name == name] if options.names else every
    rows, begun = [], time.monotonic()
    recorded = [*(() if options.part else making), *(each.section for each in chosen)] if options.record else []
    try:
        for row in rehearse(new_stage(options.outside), making, chosen):
            rows.append(row)
            print(*row, sep=" | ")
            for page in {section.page for section in recorded}:
                pages.record(page, [section for section in recorded if section.page == page])
        if options.part is None:
            rows.append(check_memory())
    except Failed as error:
        print(f"FAILED: {error}")
        rows.append(("the rest", *[""] * (len(_HEAD) - 2), "not played"))
    finally:
        print(f"\n{tabulate(rows, _HEAD)}\n\n{(time.monotonic() - begun) / 60:.1f} minutes")
    return int(any(row[-1] != "ok" for row in rows))


if __name__ == "__main__":
    sys.exit(main())
