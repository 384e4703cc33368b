"""The histories of the sweep that violate an invariant, each with its cause.

The sweep fails on any other violation, and on a history in this list that passes. Only what no agent could have known should
stay here. A change to the agent may renumber the steps.
"""

KNOWN: dict[str, str] = {}
