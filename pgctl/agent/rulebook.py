"""The rules by which an agent decides: those of the core, and of every feature."""

from pgctl import features
from pgctl.ha.rules.tables import CORE

RULES = CORE.extended(features.load("rules.table", "EXTENSION"))
