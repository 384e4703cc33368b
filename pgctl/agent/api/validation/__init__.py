"""Commands to this member over the REST API: their table, and the checks before they are queued for the loop."""
