"""What this feature adds to the agent: it admits hosts, restarts the local etcd, and looks after its host."""

from functools import partial

from pgctl.agent.extension import Extension
from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.handlers import Handler
from pgctl.agent.shared.services import SharedServices
from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.primitives.units import Seconds
from pgctl.rest.operation import Document, DryRun
from pgctl.setup import operations
from pgctl.setup.agent import host_care, proxies, rotation
from pgctl.setup.agent.unfinished_commands import UnfinishedCommands
from pgctl.setup.certificates.admission import Admission, Answer, Inquiry, Request
from pgctl.setup.etcd import etcd_members, etcd_program
from pgctl.setup.rotation.progress import Progress, Step


def _tell_needs(services: SharedServices, command: Command[Inquiry]) -> Document:
    config = services.own.read()
    read_etcd = partial(etcd_members.read_voting_members, config.store.options, services.clock, Seconds(5.0))
    return Admission(services.store, services.clock).tell_needs(command.body, config, read_etcd)


def _admit(services: SharedServices, command: Command[Request]) -> Answer:
    return Admission(services.store, services.clock).admit(command.body, services.own.read())


def _restart_etcd(services: SharedServices, command: Command[DryRun]) -> EtcdHost:
    return etcd_program.restart(services.own.read(), services.clock, dry_run=command.body.dry_run)


def _rotate(step: Step, services: SharedServices, command: Command[operations.Rotate]) -> Progress:
    progress = rotation.answer(step, services, command)
    services.tasks.bring_forward(UnfinishedCommands.name, 0.0)
    return progress


EXTENSION = Extension(
    handlers=(
        Handler(operations.TELL_NEEDS, beside_loop=_tell_needs),
        Handler(operations.JOIN, beside_loop=_admit),
        # `turn` makes a restart of etcd and the admission of a host wait for each other.
        Handler(operations.RESTART_ETCD, beside_loop=_restart_etcd, turn=operations.JOIN.path),
        Handler(operations.CHECK_PROXIES, beside_loop=proxies.answer),
        *(Handler(operation, beside_loop=partial(_rotate, step)) for step, operation in operations.ROTATE.items()),
    ),
    tasks=(host_care.tasks,),
)
