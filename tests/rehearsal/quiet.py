"""Routine work is quiet: the event history gets no failure and no loss from it, and no alert is an error."""

import json
import re

from tests.rehearsal import hosts


def read_events(sites):
    """Returns the event histories of all sites."""
    texts = (hosts.run(site[0], "pgctl history --events -f json 2>/dev/null") for site in sites)
    return [event for text in texts for event in json.loads(text)]


def alarms(before, after, alerts, *, may_lose=False):
    """Returns the new events and the alerts that tell of a fault. A new event may have any time."""
    known = set(map(_identity, before))
    new = (event for event in after if _identity(event) not in known)
    events = [json.dumps(event) for event in new if _is_failure(event) or (_is_loss(event) and not may_lose)]
    return events + [alert["message"] for alert in alerts if _is_error(alert)]


def _identity(event):
    return event["at"], event["what"], event.get("member"), _is_failure(event), _is_loss(event)


def _is_failure(event):
    is_failover = event["what"] == "failover" and not event.get("restored_to")
    return is_failover or bool(event.get("failed") or event.get("crashed"))


def _is_loss(event):
    """WAL without a commit is no loss. WAL whose commits were not counted may be one."""
    return event.get("lost_bytes") is not None and event.get("lost_transactions") != 0


def _is_error(alert):
    return alert["event"] in ("failover", "down", "unknown") or bool(re.search(r"(?m)^error:", alert["message"]))
