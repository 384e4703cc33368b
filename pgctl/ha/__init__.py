"""This package decides what an agent does to keep its cluster available. It does no I/O.

In each cycle the agent reads a *view* of the DCS and of its server. The first rule that holds for the view gives a
*decision*, with the *effects* that the agent then carries out. A good path through the code is:

1. `cycle` asks for the readings, and yields the effects.
2. `decide` finds the rule. `irreversible` holds back an effect that could lose data.
3. `rules.guards` has the rules that are tried first, and `situation` picks the table of `rules` that follows them.
4. `facts` has the conditions of the rules, and `actions` has what they do.

docs/internals/architecture.md shows how this package fits into the whole.
"""
