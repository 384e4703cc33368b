"""What scenarios say of sites, beside the words of `reader`.

host a  site east  |  member b  site west      the member is in that site
request  leader a  site west                   a switchover to that site
sync on  cross-site balanced                   the setting synchronous_cross_site
cluster  current-site east  [site-first]       the last leader's site in `/status`; the setting failover_site_first
"""

from dataclasses import replace

from pgctl.model.settings.settings_table import CrossSite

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


def sync(draft, words):
    if mode := words.value("cross-site"):
        _change_settings(draft, synchronous_cross_site=CrossSite(mode))


def cluster(draft, words):
    if site := words.value("current-site"):
        draft.cluster = draft.cluster._replace(status=draft.cluster.status._replace(current_site=site))
    if words.flag("site-first"):
        _change_settings(draft, failover_site_first=True)


def _change_settings(draft, **values):
    draft.cluster = draft.cluster._replace(settings=draft.cluster.settings._replace(**values))


READERS = {"host": host, "member": member, "request": request, "sync": sync, "cluster": cluster}


def word(effect):
    """Every effect is worded as in the other scenarios."""
    return


def verbs(job, phase):
    """Sites have no jobs of their own."""
    return
