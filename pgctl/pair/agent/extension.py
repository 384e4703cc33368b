"""What a pair adds to the agent: the link to the partner, and its operations."""

from pgctl.agent.extension import Extension
from pgctl.agent.shared.handlers import Handler
from pgctl.pair import operations
from pgctl.pair.agent import last_check, link, partner_slot, remote_primary, requests

EXTENSION = Extension(
    handlers=(
        Handler(operations.REPORT, beside_loop=requests.answer_report, check=requests.require_partner),
        Handler(operations.ADMIT, beside_loop=requests.admit),
        Handler(operations.SWITCH, beside_loop=requests.switch),
        Handler(operations.PROMOTE, beside_loop=requests.promote),
        Handler(operations.WITHDRAW, beside_loop=requests.withdraw),
        Handler(operations.EXAMINE, beside_loop=remote_primary.examine),
        Handler(operations.PROMOTE_UNPAIRED, beside_loop=remote_primary.promote),
        Handler(operations.OWN_SUPERUSER, beside_loop=remote_primary.set_superuser_password),
    ),
    tasks=(link.tasks, partner_slot.tasks, last_check.tasks),
    last_checks=(last_check.why_not_stop,),
)
