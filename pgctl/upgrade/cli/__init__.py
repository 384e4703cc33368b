"""This package is the client side of `pgctl upgrade`, whose options are in `command`.

Before a major upgrade, `read` gathers facts with the queries of `catalogs`, and `checks` judges them. `major` and `rollback`
describe the upgrade, `major_plan` proposes it, and `major_run` requests and follows it. `minor`, `minor_plan` and
`minor_run` do the same for a minor upgrade.

The server side is in `pgctl.upgrade.postgresql`. Both sides use `pgctl.upgrade.objects`.
"""
