"""What a pair adds to the agent: the link to the partner, and two routes."""

from pgctl.agent.extension import Extension
from pgctl.agent.shared.handlers import Handler
from pgctl.pair import operations
from pgctl.pair.agent import link, requests

EXTENSION = Extension(
    handlers=(
        Handler(operations.REPORT, beside_loop=requests.answer_report, check=requests.validate_report),
        Handler(operations.REQUEST, beside_loop=requests.answer_request, check=requests.validate_request),
    ),
    tasks=(link.tasks,),
)
