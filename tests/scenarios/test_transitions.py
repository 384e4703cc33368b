"""Both ways: what the rules order is possible in that phase of the server, and what is possible there is ordered by some."""

import pytest

from pgctl.backup.rules import jobs as backup_jobs
from pgctl.ha.types import effects, jobs
from pgctl.model.server.server_state import RUNNING, Phase
from pgctl.postgresql.server.transitions import ALLOWED, Operation
from tests.scenarios import play, reader

FIRST: dict[type[jobs.Job], Operation] = {
    jobs.Bootstrap: Operation.BOOTSTRAP,
    jobs.Clone: Operation.CLONE,
    jobs.StartStandby: Operation.START,
    jobs.StartPrimary: Operation.START,
    jobs.Stop: Operation.STOP,
    jobs.Restart: Operation.STOP,
    jobs.CopySlots: Operation.STOP,
    jobs.Promote: Operation.PROMOTE,
}


def verbs(job: jobs.Job, phase: Phase) -> list[Operation]:
    """The verbs that a job uses from this phase, up to the first that changes it."""
    for feature in reader.features():
        if (found := feature.verbs(job, phase)) is not None:
            return found
    if isinstance(job, jobs.Rebuild | backup_jobs.Recover | jobs.Rewind) and phase in RUNNING:
        return [Operation.STOP]
    if isinstance(job, jobs.Bootstrap | jobs.RecoverBackup) and phase is not Phase.EMPTY:  # one that was cut short
        return [Operation.STOP if phase in RUNNING else Operation.START]
    if isinstance(job, jobs.Restart) and phase is Phase.DOWN:
        return [Operation.START]
    if isinstance(job, jobs.Rebuild | backup_jobs.Recover):
        return [Operation.REMOVE]
    return [Operation.REWIND if isinstance(job, jobs.Rewind) else FIRST[type(job)]]


def produced() -> set[tuple[Operation, Phase]]:
    """Every (verb, phase) that a scenario's decision leads to."""
    ordered = set()
    for view, decision in play.every():
        for effect in decision.effects:
            if isinstance(effect, effects.StartJob):
                ordered |= {(verb, view.server.phase) for verb in verbs(effect.job, view.server.phase)}
    return ordered


def test_what_is_ordered_is_possible() -> None:
    assert {(verb, phase) for verb, phase in produced() if phase not in ALLOWED[verb]} == set()


@pytest.mark.parametrize("verb", list(Operation))
def test_what_is_possible_is_ordered_by_some_rule(verb: Operation) -> None:
    ordered = {phase for other, phase in produced() if other is verb}
    # An empty directory is cloned into as it is; to remove it again is harmless, and only a job cut short asks for it.
    assert ALLOWED[verb] - ordered - ({Phase.EMPTY} if verb is Operation.REMOVE else set()) == set()
