"""This package is the client side of `pgctl upgrade`.

`read` gathers facts with the queries of `catalogs`, and `checks` judges them.
`minor` plans and runs a minor upgrade. `major` and `rollback` describe a major one, and `major_run` requests and follows it.
The server side is in `pgctl.upgrade.postgresql`. Both sides use `pgctl.upgrade.objects`.
"""
