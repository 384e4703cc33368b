"""What scenarios say of sites, beside the words of `reader`.

host a  site east  |  member b  site west      the member is in that site
request  leader a  site west                   a switchover to that site
"""

from dataclasses import replace

JOBS = {}


def host(draft, words):
    if site := words.value("site"):
        draft.host = replace(draft.host, site=site)


def member(draft, words):
    if site := words.value("site"):
        *others, added = draft.cluster.members
        draft.cluster = draft.cluster._replace(members=(*others, added._replace(site=site)))


def request(draft, words):
    if site := words.value("site"):
        draft.cluster = draft.cluster._replace(failover_request=draft.cluster.failover_request._replace(site=site))


READERS = {"host": host, "member": member, "request": request}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    """Sites have no jobs of their own."""
    return
