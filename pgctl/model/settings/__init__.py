"""The cluster-wide settings in `/config`: their table, their types, PostgreSQL's parameters, and who may change them."""
