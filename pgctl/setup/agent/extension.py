"""What this feature adds to the agent: it admits hosts, restarts the local etcd, and looks after its host."""

from collections.abc import Mapping
from functools import partial

from pgctl.agent.api.access import Level
from pgctl.agent.api.validation.request import AcceptedCommand, ChangeRequest, Route, accepted, body_of, flag
from pgctl.agent.extension import Extension
from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.setup import etcd_members, etcd_program
from pgctl.setup.admission import Admission
from pgctl.setup.agent import host_care, proxies, rotation

_VERSIONS_WITHIN = Seconds(5.0)
JOIN_WITHIN = 30.0
"""Seconds: the DCS is asked, and a certificate is signed."""
ETCD_WITHIN = 90.0
"""Seconds: etcd reads all its data when it starts."""


def _check_join(change: ChangeRequest) -> AcceptedCommand:
    """A host wants to become a member. Its token is checked later, against the DCS."""
    return accepted(change, body_of(change, required=True), JOIN_WITHIN)


def _check_restart_etcd(change: ChangeRequest) -> AcceptedCommand:
    return accepted(change, {"dry_run": flag(body_of(change, required=False), "dry_run")}, ETCD_WITHIN)


def _answer(services: SharedServices, command: Command) -> Mapping[str, object]:
    """Admits a host, or restarts the local etcd; never both at once. Raises PgctlError."""
    own, body = services.own.read(), command.body
    if command.path == schema.JOIN:
        admission = Admission(services.store, services.clock)
        if body.get("dry_run") is True:
            read_etcd = partial(etcd_members.read_voting_members, own.store.options, services.clock, _VERSIONS_WITHIN)
            return admission.tell_needs(body, own, read_etcd)
        return admission.admit(body, own)._asdict()
    return etcd_program.restart(own, services.clock, dry_run=bool(body["dry_run"]))._asdict()


EXTENSION = Extension(
    routes={
        ("POST", schema.JOIN): Route(Level.NOTHING, _check_join, "begin_long"),
        ("POST", schema.RESTART_ETCD): Route(Level.OPERATE, _check_restart_etcd, "begin_long"),
        ("POST", schema.PROXY_CHECK): Route(Level.ADMINISTER, proxies.validate, "begin_long"),
        ("POST", schema.ROTATE): Route(Level.ADMINISTER, rotation.validate, "begin_long"),
    },
    long_commands={
        schema.JOIN: _answer,
        schema.RESTART_ETCD: _answer,
        schema.PROXY_CHECK: proxies.answer,
        schema.ROTATE: rotation.answer,
    },
    tasks=(host_care.tasks,),
)
