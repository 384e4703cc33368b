"""A healthy pair of clusters, and the report of each."""

from pgctl.model.reports.partner import Lag, Report
from pgctl.model.settings.pair_setting import Address, Pair

PAIR = Pair("id", "prod-dr", first=True, members={"dr1": Address()})
OWN = Report("id", "prod", "a", members={"a": Address()}, accepts_writes=True, cleared_ago=0.0, lag=Lag())
PARTNER = Report("id", "prod-dr", "dr1", members={"dr1": Address()}, running=1, streams=True)
