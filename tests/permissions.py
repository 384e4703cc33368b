"""Permissions as the gate issues them, for tests of the code that removes data."""

from pgctl.ha.irreversible import _Granted
from pgctl.model.server.permissions import Removal

FOR_PRESENT_DATA = _Granted(Removal.PRESENT_DATA)
FOR_REPLACED_DATA = _Granted(Removal.REPLACED_DATA)
