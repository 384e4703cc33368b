"""The table of commands: for each the right that it needs, its check, and the method that carries it out."""

from pgctl.agent.api.access import Level
from pgctl.agent.api.validation import checks, restart
from pgctl.agent.api.validation.request import AcceptedCommand, ChangeRequest, Refused, Route, Routes
from pgctl.agent.shared.command_queue import Reply
from pgctl.model.failsafe import Ping
from pgctl.rest import schema

_ADMINISTER, _OPERATE = Level.ADMINISTER, Level.OPERATE
ROUTES: Routes = {
    ("PATCH", schema.CONFIG): Route(_ADMINISTER, checks.config, "change_settings"),
    ("PUT", schema.CONFIG): Route(_ADMINISTER, checks.config, "change_settings"),
    ("POST", schema.CONFIG): Route(_ADMINISTER, checks.config, "check_settings"),
    ("POST", schema.PAUSE): Route(_OPERATE, checks.pause, "pause"),
    ("DELETE", schema.PAUSE): Route(_OPERATE, checks.pause, "pause"),
    ("POST", schema.RELOAD): Route(_OPERATE, checks.plain, "reload"),
    ("POST", schema.RESTART): Route(_OPERATE, restart.check, "restart"),
    ("DELETE", schema.RESTART): Route(_OPERATE, checks.plain, "unschedule_restart"),
    ("POST", schema.STOP): Route(_OPERATE, checks.stop, "begin_long"),
    ("POST", schema.REINITIALIZE): Route(_OPERATE, checks.reinitialize, "reinitialize"),
    ("POST", schema.REINITIALIZE_CHECK): Route(_OPERATE, checks.reinitialize_check, "begin_long"),
    ("POST", schema.SWITCHOVER): Route(_OPERATE, checks.switchover, "switchover"),
    ("POST", schema.FAILOVER): Route(_OPERATE, checks.switchover, "switchover"),
    ("DELETE", schema.SWITCHOVER): Route(_OPERATE, checks.plain, "unschedule_switchover"),
    ("POST", schema.PREWARM): Route(_OPERATE, checks.prewarm, "begin_long"),
    ("POST", schema.FAILSAFE): Route(_OPERATE, checks.promise),
    ("POST", schema.FORGET): Route(_OPERATE, checks.forget, "forget"),
    ("POST", schema.NOTIFY): Route(_OPERATE, checks.notify, "begin_long"),
    ("POST", schema.CITUS): Route(_OPERATE, checks.citus),
    ("POST", schema.MPP): Route(_OPERATE, checks.citus),
    ("POST", schema.SIGTERM): Route(_OPERATE, lambda change: Reply(501, "Server does not support this operation")),
}
"""Requests that change something, or make the host do work. Other methods than GET, HEAD and OPTIONS are answered 501."""


def judge(route: Route, change: ChangeRequest) -> Reply | AcceptedCommand | Ping:
    """Checks a request. Returns an immediate reply, a command for the queue, or a leader's request for a promise."""
    try:
        return route.check(change)
    except Refused as refused:
        return refused.reply
