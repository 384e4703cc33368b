"""This package decides what an agent does during a major upgrade. It does no I/O.

The *plan* of an upgrade is the `UpgradePlan` in the DCS, which the code calls `upgrade`. It is not the `Plan` that an action
returns, which holds the effects of one cycle. `table` lists the rules, and `facts` their conditions.
"""
