"""The rules by which tests decide: those of an agent. A mutant takes their place while it is planted."""

from pgctl.ha.rules.tables import CORE

RULES = CORE
