"""HTTP requests of the tests themselves."""

import urllib.error
import urllib.request


def urlopen(request, **options):
    """Works as urllib's, but closes the answer of an HTTPError. Python warns of one that is left open."""
    try:
        return urllib.request.urlopen(request, **options)
    except urllib.error.HTTPError as error:
        error.close()
        raise
