"""The checksum in a leader record, which members of different releases compare."""

from pgctl.model.stored import leader_record
from pgctl.model.stored.cluster import Cluster


def test_the_checksum_is_that_of_the_last_release():
    assert leader_record.checksum(Cluster("demo"), "a") == "20055e6d0cd04717"
