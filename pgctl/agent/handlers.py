"""This table says which function handles each REST operation of the core.

A `check` runs first, in the REST server's thread, and may answer at once. An `in_loop` function runs in the loop's thread,
between two cycles. A `beside_loop` function is for long work, and runs in another thread.
"""

from collections.abc import Callable

from pgctl.agent.api.routes import UNSUPPORTED
from pgctl.agent.api.validation import checks
from pgctl.agent.commands import drain, withdrawal
from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.shared.command_queue import Reply
from pgctl.agent.shared.handlers import Handler, Handlers
from pgctl.agent.workers import drain_clients, prewarm, reconnect, reinit_check, stop_server
from pgctl.ha.requests import premises
from pgctl.rest import operations
from pgctl.rest.operations import LongTransactions, Notified


def core_handlers(send_test_alert: Callable[[], Notified]) -> Handlers:
    return (
        Handler(operations.PATCH_SETTINGS, in_loop=CommandExecutor.change_settings),
        Handler(operations.REPLACE_SETTINGS, in_loop=CommandExecutor.change_settings),
        Handler(operations.CHECK_SETTINGS, in_loop=CommandExecutor.check_settings),
        Handler(operations.PAUSE, in_loop=CommandExecutor.pause),
        Handler(operations.RESUME, in_loop=CommandExecutor.pause),
        Handler(operations.RELOAD, in_loop=CommandExecutor.reload),
        Handler(
            operations.RESTART, in_loop=CommandExecutor.restart, check=checks.restart, contradiction=premises.against_restart
        ),
        Handler(operations.CANCEL_RESTART, in_loop=withdrawal.withdraw_restart),
        Handler(operations.STOP, beside_loop=stop_server.stop, check=checks.stop, contradiction=premises.against_stop),
        Handler(operations.REINITIALIZE, in_loop=CommandExecutor.reinitialize, check=checks.reinitialize),
        Handler(operations.CANCEL_REINITIALIZE, in_loop=withdrawal.withdraw_reinitialization),
        Handler(operations.PLAN_CLONE, beside_loop=reinit_check.check),
        Handler(operations.SWITCHOVER, in_loop=CommandExecutor.switchover, check=checks.switchover),
        Handler(operations.FAILOVER, in_loop=CommandExecutor.switchover, check=checks.switchover),
        Handler(operations.CANCEL_SWITCHOVER, in_loop=withdrawal.withdraw_switchover),
        Handler(operations.PREWARM, beside_loop=prewarm.read_pages, check=checks.prewarm),
        Handler(operations.RECONNECT, beside_loop=reconnect.wake_recovery),
        Handler(operations.PROMISE, check=checks.promise),
        Handler(operations.FORGET, in_loop=CommandExecutor.forget),
        Handler(operations.BEGIN_DRAIN, in_loop=drain.begin),
        Handler(operations.END_SESSIONS, beside_loop=drain_clients.end_sessions),
        Handler(operations.COMPLETE_DRAIN, in_loop=drain.complete),
        Handler(operations.END_DRAIN, in_loop=drain.end),
        Handler(
            operations.LIST_TRANSACTIONS,
            beside_loop=lambda services, _: LongTransactions(services.server.long_transactions()),
        ),
        Handler(operations.NOTIFY, beside_loop=lambda *_: send_test_alert()),
        # Patroni's operations for Citus are only acknowledged, as on any member that is not a Citus coordinator.
        Handler(operations.CITUS, check=lambda _: Reply(200, "OK")),
        Handler(operations.MPP, check=lambda _: Reply(200, "OK")),
        Handler(operations.SIGTERM, check=lambda _: UNSUPPORTED),
    )
