"""What the scenarios of major upgrades say, beside the words of `reader`. The plan itself is the core's: `upgrade` there.

job prepare-upgrade|upgrade|publish|unpublish|build|follow|watch|hand-over|copy-upgrade|fall-back
job keep-following|keep-watching [lacking]     the same for a rollback; the watch has found a table to be missing
server ... prepared                            a data directory of the new version is prepared beside this one
server ... copy  |  half-copy                  a clone of the new version lies beside this data directory
server ... yields                              the data are marked to yield to those of the other version
memory ... unfollowed 60                       seconds for which the former version has made no progress
"""

from dataclasses import replace

from pgctl.ha.types import effects
from pgctl.ha.types.jobs import Job, Owns, Rebuild
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.server.server_state import RUNNING, Phase
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql.server.transitions import Operation
from pgctl.primitives.units import Instant
from pgctl.upgrade.rules import jobs
from pgctl.upgrade.rules.rollback import FormerVersionProgress
from tests.scenarios.reader import IDENTIFIER, NOW, UPGRADED, Draft, Words

JOBS: dict[str, Job] = {
    "prepare-upgrade": jobs.PrepareUpgrade(to=17),
    "upgrade": jobs.UpgradeData(),
    "publish": jobs.PublishUpgrade(),
    "unpublish": jobs.UnpublishUpgrade(),
    "build": jobs.BuildUpgrade(to=17),
    "follow": jobs.FollowUpgrade(),
    "watch": jobs.WatchUpgrade(),
    "keep-following": jobs.FollowUpgrade(conf=ServerConfig(standby=False, closed=True)),
    "keep-watching": jobs.WatchUpgrade(is_kept=True),
    "fall-back": jobs.FallBack(),
    "hand-over": jobs.HandOverUpgrade(),
    "copy-upgrade": jobs.CopyUpgrade(to=17),
}


def server(draft: Draft, words: Words) -> None:
    other_identifier = IDENTIFIER if draft.server.system_identifier == UPGRADED else UPGRADED
    draft.server = replace(
        draft.server,
        yields_to=other_identifier if words.flag("yields") else "",
        prepared_upgrade=UPGRADED if words.flag("prepared") else "",
        upgraded_copy=UPGRADED if words.flag("copy") else "unfinished" if words.flag("half-copy") else "",
    )


def job(draft: Draft, words: Words) -> None:
    """A handover that succeeded has stopped the server, and so has one that failed `late`."""
    if (words.flag("late") or draft.job.ok) and isinstance(draft.job.job, jobs.HandOverUpgrade):
        draft.job = replace(draft.job, taken=Owns.SERVER)
    if words.flag("lacking"):
        draft.job = replace(draft.job, missing="table public.t")


def memory(draft: Draft, words: Words) -> None:
    if seconds := words.number("unfollowed"):
        draft.memory = draft.memory.put(FormerVersionProgress(Lsn(0x50), Instant(NOW - seconds)))


READERS = {"server": server, "job": job, "memory": memory}


def word(effect: object) -> str | None:
    """An effect with what only an upgrade puts into it."""
    match effect:
        case effects.StartJob(Rebuild(former=True) as rebuild):
            return f"StartJob {rebuild.name} {rebuild.source.name} keeping the former version's data"
        case effects.StartJob(Rebuild(own_wal=True) as rebuild) if rebuild.identifier:
            return f"StartJob {rebuild.name} {rebuild.source.name} setting its data aside"
        case effects.StartJob(jobs.FollowUpgrade(conf=conf) as follow) if conf.read_only:
            return f"StartJob {follow.name} {'closed' if conf.closed else 'read-only'}, commits wait for {conf.sync_names}"
        case effects.WriteUpgrade(plan) if plan.missing:
            return f"WriteUpgrade {plan.step} missing {plan.missing}"
        case effects.WriteUpgrade(plan) if plan.claimed or plan.fallback:
            how = "claimed" if plan.claimed else f"{plan.fallback} fallback"
            return f"WriteUpgrade {plan.step} to {plan.new_primary} {how}"
        case effects.WriteUpgrade(plan) if plan.copied:
            return f"WriteUpgrade {plan.step} copied {','.join(plan.copied)}" + (f": {plan.fault}" if plan.fault else "")
    return None


def verbs(job: Job, phase: Phase) -> list[Operation] | None:
    """As `test_transitions.verbs`; None for a job that is not an upgrade's."""
    match job:
        case jobs.UpgradeData() | jobs.BuildUpgrade() | jobs.HandOverUpgrade() | jobs.ChangeOver():
            return [Operation.STOP]
        case jobs.FallBack():
            return [Operation.STOP] if phase in RUNNING else [Operation.START]
        case jobs.FollowUpgrade():
            return [] if phase in RUNNING else [Operation.START]
        case jobs.PrepareUpgrade() | jobs.PublishUpgrade() | jobs.UnpublishUpgrade():
            return []
        case jobs.CopyUpgrade() | jobs.DropUpgradeCopy() | jobs.WatchUpgrade():
            return []
    return None
