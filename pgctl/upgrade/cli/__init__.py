"""This package is the client side of `pgctl upgrade`, whose options are in `command`.

Before a major upgrade, `read` gathers facts with the queries of `catalogs`, and `checks` judges them. `major` and `rollback`
describe the upgrade, and `major_run` requests and follows it. `minor` plans a minor upgrade, and `minor_run` runs it.

The server side is in `pgctl.upgrade.postgresql`. Both sides use `pgctl.upgrade.objects`.
"""
