"""The operator's callbacks through a cluster's life: what each is told, and in which order the members tell it."""

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.cluster import START, Cluster
from tests.e2e.editing import edit, section

pytestmark = [pytest.mark.e2e, pytest.mark.store("etcd3")]

ACTIONS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")


class Told:
    """The lines that all members' callbacks have written into one file: member, action, role and scope."""

    def __init__(self, pair: Cluster, directory: Path) -> None:
        self._pair, self._file = pair, directory / "told"
        self._file.touch()
        for name in pair.names:
            script = directory / f"{name}.sh"
            # on_stop takes its time: the address must be gone before another member leads.
            script.write_text(f'#!/bin/sh\n[ $1 != on_stop ] || sleep 0.5\necho "{name} $*" >> {self._file}\n')
            script.chmod(0o755)
            commands = {action: str(script) for action in ACTIONS}
            edit(pair.plan, name, lambda document, own=commands: section(document, "postgresql").update(callbacks=own))

    def take(self, *wanted: str) -> None:
        """Waits for these lines in this order, and for no others but reloads; the next call looks at what comes after.

        "pg1 on_stop primary|pg1 on_role_change demoted": either of them.
        """

        def found() -> list[str]:
            return [line for line in self._lines() if " on_reload " not in line]

        self._pair.wait(f"told {wanted}", lambda: len(found()) >= len(wanted), START)
        scope = self._pair.plan.scope
        told = found()
        assert len(told) == len(wanted), told
        for line, either in zip(told, wanted, strict=True):
            assert line in [f"{each} {scope}" for each in either.split("|")], told
        self.forget()

    def await_reloads(self, *wanted: str) -> None:
        """Waits for these, in any order; a server reads its files again whenever they have changed."""
        lines = {f"{line} {self._pair.plan.scope}" for line in wanted}
        self._pair.wait(f"told {wanted}", lambda: lines <= set(self._lines()), START)

    def forget(self) -> None:
        self._file.write_text("")

    def _lines(self) -> list[str]:
        return self._file.read_text().splitlines()


@pytest.mark.expiry
def test_callbacks_are_told_what_becomes_of_each_server(build: Callable[..., Cluster], tmp_path: Path) -> None:
    pair = build(nodes=2)
    told = Told(pair, tmp_path)
    pair.start_store()
    pair.start_agent("pg1")
    told.take("pg1 on_start primary")
    pair.start_agent("pg2")
    told.take("pg2 on_start replica")
    pair.wait_healthy(START)

    assert pair.pgctl("edit-config", "-p", "work_mem=5MB", "--force").returncode == 0
    told.await_reloads("pg1 on_reload primary", "pg2 on_reload replica")
    told.forget()
    pair.signal_agent("pg2", signal.SIGHUP)
    told.await_reloads("pg2 on_reload replica")
    assert pair.pgctl("restart", pair.plan.scope, "pg1", "--force").returncode == 0
    told.take("pg1 on_restart primary")

    # Whoever stops is done with its address before the other one takes it.
    pair.wait_healthy(START)
    assert pair.pgctl("switchover", "--candidate", "pg2", "--force").returncode == 0
    told.take("pg1 on_stop demoted", "pg2 on_role_change primary", "pg1 on_role_change replica")

    pair.wait_healthy(START)
    pair.signal_agent("pg2", signal.SIGTERM)
    told.take("pg2 on_stop demoted", "pg1 on_role_change primary")
    pair.agents["pg2"].wait(timeout=START)
    pair.start_agent("pg2")
    told.take("pg2 on_start replica")

    # Nobody can lead without the store, and nobody may keep the address.
    pair.wait_healthy(START)
    assert pair.store is not None
    pair.store.send_signal(signal.SIGSTOP)
    # On a busy machine the fence may stop the server before the agent does.
    told.take("pg1 on_stop primary|pg1 on_role_change demoted", "pg1 on_role_change replica")
    pair.store.send_signal(signal.SIGCONT)
    leader = pair.wait_leader(timeout=START)
    told.take(f"{leader} on_role_change primary")

    # A primary that crashed and cannot come up lets go, too.
    pair.wait_healthy(START)
    (other,) = pair.replicas()
    control = Path(pair.plan.data_dir(pair.plan.node(leader)), "global", "pg_control")
    control.rename(control.with_name("lost"))
    pair.kill_server(leader)
    told.take(f"{leader} on_role_change demoted", f"{other} on_role_change primary")
