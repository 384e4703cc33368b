"""Collectors are tasks that observe the host, its server and the other members, and fill fields of the member's report."""
