"""The handlers of a real agent, and the commands that requests become."""

import json

from pgctl.agent import handlers
from pgctl.agent.api import routes
from pgctl.agent.api.validation import request as validation
from pgctl.agent.wiring import FEATURES
from pgctl.rest.operations import Notified

HANDLERS = (*handlers.core_handlers(Notified), *FEATURES.handlers)


def read(method, path, body=None):
    """Returns the handler that the agent chooses for a request, and the request as that gets it."""
    return validation.read(routes.parse_request(method, path, HANDLERS).handlers, json.dumps(body or {}).encode())
