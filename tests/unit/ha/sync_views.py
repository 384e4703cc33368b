"""The view of a leader with a synchronous standby."""

from dataclasses import replace

from pgctl.ha.types.view import View
from pgctl.model.stored.cluster import Revision
from tests.scenarios import reader

SEEN = """
host a
sync on published a,b
member b lsn 0/5000060
leader a leased
server primary lsn 0/5000060
names '"b"'
walsender b lsn 0/5000060 sync
lease 27
"""
READ = Revision(7)


def seen(revision: Revision, text: str = SEEN) -> View:
    view = reader.read(text.strip().split("\n"))
    assert view.cluster is not None
    return replace(view, cluster=view.cluster._replace(revisions={**view.cluster.revisions, "sync": revision}))
