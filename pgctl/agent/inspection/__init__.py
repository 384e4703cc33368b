"""This package looks for problems on behalf of `agent.inspector`: in the server's log, in its catalogs, and by trials."""
