"""What a pair adds to the agent: the link to the partner, and two routes."""

from pgctl.agent.api.access import Level
from pgctl.agent.api.validation.request import Route
from pgctl.agent.extension import Extension
from pgctl.pair.agent import link, requests
from pgctl.rest import schema

EXTENSION = Extension(
    routes={
        ("POST", schema.PAIR): Route(Level.ADMINISTER, requests.validate_report, "begin_long"),
        ("POST", schema.PAIR_REQUEST): Route(Level.ADMINISTER, requests.validate_request, "begin_long"),
    },
    long_commands={schema.PAIR: requests.answer_report, schema.PAIR_REQUEST: requests.answer_request},
    tasks=(link.tasks,),
)
