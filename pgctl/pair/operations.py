"""What the partner and the commands can ask an agent of a pair."""

from pgctl.rest import schema
from pgctl.rest.operation import DOCUMENT, Level, Operation

REPORT = Operation("POST", schema.PAIR, Level.ADMINISTER, DOCUMENT, DOCUMENT, 3)
REQUEST = Operation("POST", schema.PAIR_REQUEST, Level.ADMINISTER, DOCUMENT, DOCUMENT, 60)
