"""The client side of `pgctl upgrade`: `read` gathers facts with the queries of `catalogs`, and `checks` judges them.

`minor` and `major` plan an upgrade, and `minor_run` and `major_run` carry it out. The server side is in
`pgctl.postgresql.upgrade`. Both sides use `pgctl.upgrade.objects`.
"""
