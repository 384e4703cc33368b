"""Says what it means that a job shows no progress, by the step that it has last reported. It does no I/O.

A step is recognized by its words, because some are those of PostgreSQL's programs. Those run in the C locale.
"""

import re
from typing import NamedTuple

from pgctl.model.overview import agent_advice
from pgctl.model.server.observations import JobProgress
from pgctl.verdict.reading import Reading


class Idleness(NamedTuple):
    """`fix` says what to do. Without `has_stalled`, the step reports no progress even while all goes well."""

    fix: str
    has_stalled: bool = True


_BY_STEP = (
    (
        r"waiting for (the first )?checkpoint",
        Idleness(
            "wait for the checkpoint of its source, which can take most of checkpoint_timeout. To hurry it, run CHECKPOINT "
            "there: on the leader with `{checkpoint}`",
            has_stalled=False,
        ),
    ),
    (
        r"can be read to its end",
        Idleness("wait while its source reads all its data, of which it shows no progress", has_stalled=False),
    ),
    (r"waiting for .*archive", Idleness("get the leader to archive its WAL: `{doctor}` says why it does not")),
    (r"a backup|the backup|^copying: ", Idleness("check that {name} reaches the backup repository, and read {log}")),
    (r"^running the ", Idleness("see with `ps -f --forest -u postgres` on the host of {name} what that command waits for")),
    (
        r"start(ing)? the server|server to start|replaying|ending the recovery",
        Idleness("read in the server's log on {name} what its recovery waits for, such as WAL or the disk"),
    ),
)
"""Each row has a pattern of the step, and its meaning. The fix is a template."""
_OTHER_STEP = Idleness("check the disks and the network of {name} and of its source, and read {log}")


def meaning(reading: Reading, name: str, job: JobProgress) -> Idleness:
    """Returns what it means that the job of that member shows no progress."""
    idleness = next((idleness for pattern, idleness in _BY_STEP if re.search(pattern, job.progress)), _OTHER_STEP)
    fix = idleness.fix.format(
        name=name,
        log=agent_advice.describe_log(reading.picture.cluster, name, reading.answers),
        doctor=reading.command("doctor"),
        checkpoint=reading.command("query", "-r", "leader", "-c", "CHECKPOINT"),
    )
    return idleness._replace(fix=fix)
