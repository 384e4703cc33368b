"""A webhook on the loopback that receives a cluster's alerts and heartbeats."""

from tests.unit.cli.fake_cluster import FakeAgent

SECRET = "/services/T0/s3cr3t"
BEAT = "/ping/s3cr3t"


class Webhook(FakeAgent):
    @property
    def setting(self):
        return {"notify": {"url": self.url.replace("/patroni", SECRET), "heartbeat": self.url.replace("/patroni", BEAT)}}

    def received(self, event):
        return [body for _, _, body in self.changes() if body["pgctl"]["event"] == event]
