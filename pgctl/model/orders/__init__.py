"""Operators' orders: the objections to them, their forecasts, and the members' parts in them. Pure."""
