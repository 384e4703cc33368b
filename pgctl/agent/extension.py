"""Defines what a feature, such as backup, adds to the agent. `wiring` passes each part to the code that runs it."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.agent.workers.job_kinds.table import JobFunctions
from pgctl.ha.types.jobs import Job
from pgctl.postgresql.instance import CloneMethod, Instance
from pgctl.postgresql.server.state import Completion


@dataclass(frozen=True, slots=True)
class Extension:
    """This is the agent's part of one feature, or of all of them (`combine`)."""

    jobs: JobFunctions = field(default_factory=dict)
    handlers: Handlers = ()
    """These answer the feature's REST operations. If several share a method and path, the first that fits is used."""
    probes: tuple[Completion, ...] = ()
    """Each adds the feature's fields to the server's state, in every cycle."""
    cleanups: tuple[Callable[[Instance], object], ...] = ()
    """These repair what a crash left, before the first cycle. A ServerError keeps the agent from starting."""
    tasks: tuple[Callable[[SharedServices], Iterable[Task]], ...] = ()
    """Each returns rows for the table of tasks. It is called once, before the first cycle."""
    last_checks: tuple[Callable[[SharedServices, Job], str | None], ...] = ()
    """Each returns why the running job must not go on. They are called at its point of no return, in its thread."""
    clone_methods: Mapping[str, CloneMethod] = field(default_factory=dict)
    """These are further ways to clone a standby, by their name in `create_replica_methods`."""
    after_bootstrap_method: tuple[Callable[[Instance], None], ...] = ()
    """These complete the data that a bootstrap method has restored, again after a crash. A ServerError fails that."""


def combine(extensions: Iterable[Extension]) -> Extension:
    """Returns one extension that has the parts of all, in the given order."""
    combined = Extension()
    for extension in extensions:
        combined = Extension(
            jobs={**combined.jobs, **extension.jobs},
            handlers=(*combined.handlers, *extension.handlers),
            probes=combined.probes + extension.probes,
            cleanups=combined.cleanups + extension.cleanups,
            tasks=combined.tasks + extension.tasks,
            last_checks=combined.last_checks + extension.last_checks,
            clone_methods={**combined.clone_methods, **extension.clone_methods},
            after_bootstrap_method=combined.after_bootstrap_method + extension.after_bootstrap_method,
        )
    return combined
