"""This module builds the `Platform` of a real host from the configuration. The simulator builds one of its own."""

from collections.abc import Mapping
from pathlib import Path

from pgctl.agent.api.server import RestServer
from pgctl.agent.extension import Extension
from pgctl.agent.fencing.fence import Fence
from pgctl.agent.fencing.watchdog import Watchdog
from pgctl.agent.services import Platform
from pgctl.agent.shared.failsafe_promise import PromiseFile
from pgctl.agent.shared.leader_record import LeaderRecordFile
from pgctl.config.sections import Configuration, StoreSection
from pgctl.dcs import factory
from pgctl.postgresql.config import last_manager, settings_copy
from pgctl.postgresql.process import postmasters
from pgctl.postgresql.server import Server
from pgctl.primitives.clock import SystemClock
from pgctl.rest.client import MemberClient


def platform(configuration: Configuration, environment: Mapping[str, str], extensions: Extension) -> Platform:
    """Returns the real clock, DCS, server, network, fence and watchdog. Raises ConfigError.

    The server gets the probes and the clone methods of `extensions`.
    """
    clock = SystemClock()
    section = configuration.agent
    data_dir = configuration.postgres.data_dir
    server = Server(
        configuration.postgres,
        section.scope,
        clock,
        name=section.name,
        environment=environment,
        probes=extensions.probes,
        clone_methods=extensions.clone_methods,
        after_bootstrap_method=extensions.after_bootstrap_method,
    )
    return Platform(
        clock=clock,
        store=factory.open_store(member_section(configuration), clock),
        server=server,
        client=MemberClient.of_member(configuration.ctl, clock),
        fence=Fence(section.run_dir, data_dir),
        watchdog=Watchdog(configuration.watchdog, section.run_dir, clock),
        promise_file=PromiseFile(section.run_dir),
        leader_record_file=LeaderRecordFile(data_dir),
        rest_server=RestServer,
        serves=postmasters.CachedReadiness(Path(data_dir) / "postmaster.pid", clock),
        kept_settings=settings_copy.read(Path(data_dir)),
        last_manager=lambda: last_manager.find(server.instance),
    )


def member_section(configuration: Configuration) -> StoreSection:
    """Returns the DCS's section with this member's identity, which is only for the store of the running agent.

    Such a store also maintains what clients find the member by: its service in Consul, or the labels of its pod.
    """
    return configuration.store._replace(member=configuration.agent.name)
